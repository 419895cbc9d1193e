// Command pack makes Muster's packages: a tar.gz and a deb for each architecture, and one container image for all. Run it from the
// repository's root. It needs Go and git, and makes the same bytes of a clean checkout of the same commit.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

func main() {
	out := flag.String("out", "dist", "where to write")
	archs := flag.String("arch", "amd64,arm64", "architectures")
	maintainer := flag.String("maintainer", "Muster <root@localhost>", "whom the deb names as its maintainer")
	flag.Parse()
	if err := pack(*out, strings.Split(*archs, ","), *maintainer); err != nil {
		fmt.Fprintln(os.Stderr, "pack:", err)
		os.Exit(1)
	}
}

func pack(out string, archs []string, maintainer string) error {
	for _, arch := range archs {
		if arch != "amd64" && arch != "arm64" { // others have different names in Go and in Debian
			return fmt.Errorf("--arch takes amd64 and arm64, not %q", arch)
		}
	}
	r, err := checkedOut()
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "muster-pack")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work) //nolint:errcheck // it is temporary
	own, err := r.build(work, runtime.GOOS, runtime.GOARCH)
	if err != nil {
		return err
	}
	common, err := contents(own)
	if err != nil {
		return err
	}
	made, img := files{}, image{release: r, layout: files{}}
	for _, arch := range archs {
		path, err := r.build(work, "linux", arch)
		if err != nil {
			return err
		}
		if common[program], err = os.ReadFile(path); err != nil {
			return err
		}
		name := fmt.Sprintf("muster_%s_linux_%s", r.version, arch)
		made[name+".tar.gz"] = zipped(r.tar(common.under(name + "/")))
		made[fmt.Sprintf("muster_%s_%s.deb", r.debian(), arch)] = r.deb(common, arch, maintainer)
		img.add(common, arch)
	}
	layout := fmt.Sprintf("muster_%s_oci/", r.version)
	made.add(img.finish().under(layout))
	if err := os.RemoveAll(filepath.Join(out, layout)); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "writing version %s to %s\n", r.version, out)
	return made.write(out)
}

// build builds the static program, and returns where it is.
func (r release) build(dir, system, arch string) (string, error) {
	fmt.Fprintf(os.Stderr, "building for %s/%s\n", system, arch)
	path := filepath.Join(dir, system+"-"+arch)
	_, err := output([]string{"CGO_ENABLED=0", "GOOS=" + system, "GOARCH=" + arch, "GOAMD64=v1", "GOARM64=v8.0"},
		"go", "build", "-trimpath", "-ldflags=-s -w -X muster/cmd/muster/cli.packaged="+r.version, "-o", path, "./cmd/muster")
	return path, err
}

// output is what a command prints.
func output(env []string, command ...string) (string, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("run %s: %w", strings.Join(command, " "), err)
	}
	return string(out), nil
}

// write writes files, and their sums as sha256sum reads them.
func (f files) write(dir string) error {
	var sums []byte
	for _, name := range f.names() {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, f[name], 0o644)); err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(f[name]), name)
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), sums, 0o644)
}
