package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/checkout"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

var archs = flag.String("arch", runtime.GOARCH, "architectures to pack; foreign ones run under qemu-user-static")

// sh runs a shell script in dir and returns its combined output.
func sh(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", script, args, err, out)
	}
	return string(out)
}

// clone commits the working tree to a temporary repository, tags it, and returns the path of a clone.
func clone(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	sh(t, checkout.Root(), `git init -q --bare "$1/origin"
		origin() { git --git-dir="$dir/origin" --work-tree=. -c user.name=test -c user.email=test@localhost "$@"; }
		dir=$1; origin add -A; origin commit -qm all; origin tag v2.3.4-rc.1
		git clone -q "file://$1/origin" "$1/clone"`, dir)
	return filepath.Join(dir, "clone")
}

func TestPackages(t *testing.T) {
	tier.Full(t)
	dist := t.TempDir()
	t.Chdir(clone(t))
	if err := pack(dist, strings.Split(*archs, ","), defaultMaintainer); err != nil {
		t.Fatal(err)
	}
	sh(t, dist, "sha256sum -c SHA256SUMS")
	for arch := range strings.SplitSeq(*archs, ",") {
		t.Run("tar.gz "+arch, func(t *testing.T) {
			root := t.TempDir()
			sh(t, dist, `mkdir -p "$1/usr/local"; tar -xzf muster_2.3.4-rc.1_linux_$2.tar.gz -C "$1/usr/local" --strip-components=1`, root, arch)
			checkInstalled(t, root, "/usr/local", arch)
		})
		t.Run("deb "+arch, func(t *testing.T) {
			root := t.TempDir()
			sh(t, dist, `mkdir -p "$1/var/lib/dpkg"; PATH=$PATH:/sbin
				dpkg --root="$1" --log=/dev/null --force-not-root,script-chrootless,architecture -i muster_2.3.4~rc.1_$2.deb`, root, arch)
			checkInstalled(t, root, "/usr", arch)
			checkDebianPolicy(t, root, filepath.Join(dist, "muster_2.3.4~rc.1_"+arch+".deb"))
		})
		t.Run("image "+arch, func(t *testing.T) {
			root := t.TempDir()
			checkRunsInRoot(t, root, unpack(t, filepath.Join(dist, "muster_2.3.4-rc.1_oci"), "index.json", arch, root), arch)
		})
	}
}

func TestGoInstall(t *testing.T) {
	tier.Full(t)
	bin := t.TempDir()
	sh(t, clone(t), `GOBIN=$1 go install ./cmd/muster; rm -rf "$PWD"`, bin)
	smokeTest(t, t.TempDir(), nil, filepath.Join(bin, "muster"), true)
	checkUnitsRun(t, "../systemd", filepath.Join(bin, "muster"))
}

// checkInstalled checks the files installed under root+prefix, and runs the binary.
func checkInstalled(t *testing.T, root, prefix, arch string) {
	t.Helper()
	sh(t, root+prefix, `for unit in muster muster-server muster-hive muster-hive-run muster-sled; do grep -q "^ExecStart=$1/bin/muster " lib/systemd/system/$unit.service; done
		for script in share/bash-completion/completions/muster share/zsh/*/_muster share/fish/*/muster.fish; do grep -q __complete $script; done
		for user in muster-server muster-hive; do grep -q "^u $user " lib/sysusers.d/muster.conf; done
		test -z "$(find . -name testdata -o -name '*_test.*')"
		zgrep -q 'muster declare set' share/man/man1/muster.1.gz
		grep -q nats-server share/doc/muster/copyright`, prefix)
	checkRunsInRoot(t, root, prefix+"/bin/muster", arch)
	if arch == runtime.GOARCH {
		checkUnitsRun(t, root+prefix+"/lib/systemd/system", root+prefix+"/bin/muster")
	}
}

// checkDebianPolicy checks the deb that is installed under root for the errors that lintian would report.
// It also runs lintian if that is installed; it needs over 100 packages.
func checkDebianPolicy(t *testing.T, root, deb string) {
	t.Helper()
	sh(t, root+"/usr/share", `set -x
		dpkg-deb -f "$1" Maintainer | grep -v '<root@' | grep -q '@.*\..*>$'
		grep -q /usr/share/common-licenses/Apache-2.0 doc/muster/copyright
		test -z "$(grep 'TERMS AND CONDITIONS FOR USE' doc/muster/copyright)"
		zgrep -q '^muster (2.3.4~rc.1) ' doc/muster/changelog.gz
		for file in doc/muster/changelog.gz man/man1/muster.1.gz; do test $(od -An -tu1 -j8 -N1 $file) = 2; done # gzip -9
		grep -q '^muster: statically-linked-binary' lintian/overrides/muster
		if command -v lintian; then lintian --fail-on error "$1"; fi`, deb)
}

// checkUnitsRun runs the commands of the server's and the runner's units, as systemd would but with
// temporary directories and loopback ports, until an agent has run.
func checkUnitsRun(t *testing.T, units, program string) {
	t.Helper()
	dir, port := t.TempDir(), natstest.Ports(t, 1)
	start := func(unit string, env ...string) {
		line := sh(t, units, `sed -n 's/^ExecStart=[^ ]* //p' "$1"`, unit)
		args := strings.Fields(strings.NewReplacer("/var/lib", dir, "%H", fmt.Sprint("localhost:", port), "0.0.0.0", "127.0.0.1",
			"$OPTIONS", "--http=127.0.0.1:0 --dns=127.0.0.1:0", "--name ${HIVE}", "--name=", ":9465", ":0").Replace(line))
		cmd := exec.Command(program, append(args, "--log-level=warn")...)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, env, t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil {
				t.Errorf("%s: %v", unit, err)
			}
		})
	}
	waitFile := func(name string) {
		natstest.Eventually(t, time.Minute, name+" exists", func() bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil })
	}
	const asAdmin = `"$@" --context muster-server/admin.json`
	start("muster-server.service")
	waitFile("muster-server/admin.json")
	// The unit points these variables at placeholders if the machine has no credentials files.
	start("muster-hive-run.service", "MUSTER_TOKEN="+sh(t, dir, asAdmin, program, "user", "add", "hive:h1"), "NATS_CREDS=/dev/null", "NATS_CA=/dev/null")
	sh(t, dir, asAdmin, program, "declare", "create", "h1", "a", "--state=up", `--config={"command":["/bin/sh","-c",": >ran"]}`)
	waitFile("muster-hive/agents/a/ran")
}

// unpack walks an OCI layout from the index or manifest in file, extracts the layers for arch into
// root, and returns the image's entry point.
func unpack(t *testing.T, layout, file, arch, root string) (entry string) {
	t.Helper()
	type part struct {
		Digest     string
		Platform   *struct{ Architecture string }
		Entrypoint []string
	}
	var doc struct {
		Manifests, Layers []part
		Config            part
	}
	if text, err := os.ReadFile(filepath.Join(layout, file)); err != nil || json.Unmarshal(text, &doc) != nil {
		t.Fatalf("%s: %v: %s", file, err, text)
	}
	blob := func(p part) string {
		sum := strings.TrimPrefix(p.Digest, "sha256:")
		sh(t, layout, `echo "$1  blobs/sha256/$1" | sha256sum -c`, sum)
		return "blobs/sha256/" + sum
	}
	for _, layer := range doc.Layers {
		sh(t, layout, `tar -xzf "$1" -C "$2"`, blob(layer), root)
	}
	for _, p := range append(doc.Manifests, doc.Config) {
		if p.Digest != "" && (p.Platform == nil || p.Platform.Architecture == arch) {
			return unpack(t, layout, blob(p), arch, root)
		}
	}
	return strings.Join(doc.Config.Entrypoint, " ")
}

// checkRunsInRoot runs the smoke test as PID 1 in a chroot, adding only /proc and /dev/null to root.
// If namespaces are unavailable, it runs the test without a chroot.
func checkRunsInRoot(t *testing.T, root, program, arch string) {
	t.Helper()
	sh(t, root, "mkdir proc dev; touch dev/null")
	const mounts = "mount --bind /dev/null dev/null; mount -t proc proc proc; "
	enter := []string{"unshare", "--mount", "--pid", "--kill-child"}
	if os.Geteuid() != 0 {
		enter = append(enter, "--map-root-user")
	}
	if refusal := sh(t, root, `"$@" || echo refused`, append(enter, "sh", "-ec", mounts)...); refusal != "" {
		t.Logf("!!! RUNNING WITHOUT A CHROOT: %s", refusal)
		enter, program = nil, root+program
	} else {
		enter = append(enter, "sh", "-ec", mounts+`exec /usr/sbin/chroot . "$@"`, "sh")
	}
	if arch != runtime.GOARCH {
		sh(t, root, `cp "$(command -v qemu-$1-static)" qemu`, map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[arch])
		if enter != nil { // as PID 1, muster would re-execute itself without the emulator
			enter[len(enter)-2] = mounts + `trap : TERM; /usr/sbin/chroot . "$@"; exit`
		}
		enter = append(enter, "./qemu")
	}
	if got := sh(t, root, `"$@" --version`, append(enter, program)...); !strings.HasPrefix(got, "muster 2.3.4-rc.1") {
		t.Errorf("not the version of the tag: %s", got)
	}
	smokeTest(t, root, enter, program, arch == runtime.GOARCH)
}

// smokeTest starts `muster up` and runs the example commands that it prints. enter is the command
// prefix that enters the chroot. The demo agent is checked only for a native binary, because muster
// starts that agent by re-executing itself.
func smokeTest(t *testing.T, dir string, enter []string, program string, native bool) {
	t.Helper()
	args := append(enter, program, "up", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--log-level=error")
	up := exec.Command(args[0], args[1:]...)
	up.Dir, up.Stderr, up.SysProcAttr = dir, t.Output(), &syscall.SysProcAttr{Setpgid: true}
	out, err := up.StdoutPipe()
	if err != nil || up.Start() != nil {
		t.Fatal("cannot start", args)
	}
	defer time.AfterFunc(2*time.Minute, func() { _ = syscall.Kill(-up.Process.Pid, syscall.SIGKILL) }).Stop()
	defer func() {
		_ = syscall.Kill(-up.Process.Pid, syscall.SIGTERM)
		if err := up.Wait(); err != nil {
			t.Errorf("muster up: %v", err)
		}
	}()
	var script string
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready "); {
		if strings.HasPrefix(lines.Text(), "  "+program+" ") {
			script += `"$@"` + lines.Text() + " || true\n"
		}
	}
	wanted := []string{`"wanted_revision_seen":2`, `{"bootstore_generation":1}`, `"name":"w1"`}
	if native {
		wanted = append(wanted, `"reported":"up"`)
	}
	output, limit := "", time.Now().Add(time.Minute)
	for _, want := range wanted {
		for !strings.Contains(output, want) {
			if script == "" || time.Now().After(limit) {
				t.Fatalf("no %s from\n%s%s", want, script, output)
			}
			output = sh(t, dir, script, enter...)
		}
	}
}
