//go:build packages

package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

var archs = flag.String("arch", runtime.GOARCH, "architectures to pack; those of other machines are run by qemu-user-static")

// sh runs a script in a folder, and returns what it printed.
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

// clone is a checkout, from a git URL, of the files as they are now, with a tag.
func clone(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	sh(t, "../..", `git init -q --bare "$1/origin"
		origin() { git --git-dir="$dir/origin" --work-tree=. -c user.name=test -c user.email=test@localhost "$@"; }
		dir=$1; origin add -A; origin commit -qm all; origin tag v2.3.4-rc.1
		git clone -q "file://$1/origin" "$1/clone"`, dir)
	return filepath.Join(dir, "clone")
}

func TestPackages(t *testing.T) {
	dist := t.TempDir()
	t.Chdir(clone(t))
	if err := pack(dist, strings.Split(*archs, ","), "Test <test@localhost>"); err != nil {
		t.Fatal(err)
	}
	sh(t, dist, "sha256sum -c SHA256SUMS")
	for arch := range strings.SplitSeq(*archs, ",") {
		t.Run("tar.gz "+arch, func(t *testing.T) {
			root := t.TempDir()
			sh(t, dist, `mkdir -p "$1/usr/local"; tar -xzf muster_2.3.4-rc.1_linux_$2.tar.gz -C "$1/usr/local" --strip-components=1`, root, arch)
			installed(t, root, "/usr/local", arch)
		})
		t.Run("deb "+arch, func(t *testing.T) {
			root := t.TempDir()
			sh(t, dist, `mkdir -p "$1/var/lib/dpkg"; PATH=$PATH:/sbin
				dpkg --root="$1" --log=/dev/null --force-not-root,script-chrootless,architecture -i muster_2.3.4~rc.1_$2.deb`, root, arch)
			installed(t, root, "/usr", arch)
		})
		t.Run("image "+arch, func(t *testing.T) {
			root := t.TempDir()
			runsIn(t, root, unpack(t, filepath.Join(dist, "muster_2.3.4-rc.1_oci"), "index.json", arch, root), arch)
		})
	}
}

func TestGoInstall(t *testing.T) {
	bin := t.TempDir()
	sh(t, clone(t), `GOBIN=$1 go install ./cmd/muster; rm -rf "$PWD"`, bin)
	mainJob(t, t.TempDir(), nil, filepath.Join(bin, "muster"), true)
}

func installed(t *testing.T, root, prefix, arch string) {
	t.Helper()
	sh(t, root+prefix, `for unit in muster muster-hive muster-hive-run muster-sled; do grep -q "^ExecStart=$1/bin/muster " lib/systemd/system/$unit.service; done
		for script in share/bash-completion/completions/muster share/zsh/*/_muster share/fish/*/muster.fish; do grep -q __complete $script; done
		grep -q '^u muster-hive ' lib/sysusers.d/muster.conf
		test -z "$(find . -name testdata -o -name '*_test.*')"
		zgrep -q 'muster declare set' share/man/man1/muster.1.gz
		grep -q nats-server share/doc/muster/copyright`, prefix)
	runsIn(t, root, prefix+"/bin/muster", arch)
}

// unpack follows a document of an image down to the layers of an architecture, and returns its entry point.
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

// runsIn does the main job as process 1 of a root that has nothing else but /proc and /dev/null.
func runsIn(t *testing.T, root, program, arch string) {
	t.Helper()
	sh(t, root, "mkdir proc dev; touch dev/null")
	const mounts = "mount --bind /dev/null dev/null; mount -t proc proc proc; "
	enter := []string{"unshare", "--mount", "--pid", "--kill-child"}
	if os.Geteuid() != 0 {
		enter = append(enter, "--map-root-user")
	}
	if refusal := sh(t, root, `"$@" || echo refused`, append(enter, "sh", "-ec", mounts)...); refusal != "" {
		t.Logf("!!! RUN WITHOUT A ROOT OF ITS OWN: %s", refusal)
		enter, program = nil, root+program
	} else {
		enter = append(enter, "sh", "-ec", mounts+`exec /usr/sbin/chroot . "$@"`, "sh")
	}
	if arch != runtime.GOARCH {
		sh(t, root, `cp "$(command -v qemu-$1-static)" qemu`, map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[arch])
		if enter != nil { // process 1 would start itself anew, without the emulator
			enter[len(enter)-2] = mounts + `trap : TERM; /usr/sbin/chroot . "$@"; exit`
		}
		enter = append(enter, "./qemu")
	}
	if got := sh(t, root, `"$@" --version`, append(enter, program)...); !strings.HasPrefix(got, "muster 2.3.4-rc.1") {
		t.Errorf("not the version of the tag: %s", got)
	}
	mainJob(t, root, enter, program, arch == runtime.GOARCH)
}

// mainJob starts muster up and types what it says to try. Only a native program can start itself as an agent.
func mainJob(t *testing.T, dir string, enter []string, program string, native bool) {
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
	wanted := []string{`"wanted_revision_seen":1`, `{"bootstore_generation":1}`, `"name":"w1"`}
	if native {
		wanted = append(wanted, `"reported":"up"`)
	}
	said, limit := "", time.Now().Add(time.Minute)
	for _, want := range wanted {
		for !strings.Contains(said, want) {
			if script == "" || time.Now().After(limit) {
				t.Fatalf("no %s from\n%s%s", want, script, said)
			}
			said = sh(t, dir, script, enter...)
		}
	}
}
