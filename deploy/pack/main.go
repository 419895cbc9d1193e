// Command pack builds Muster's release packages: a tar.gz and a deb for each architecture, and one
// multi-architecture container image. Run it from the repository root. It needs only Go and git.
// The output is reproducible: clean checkouts of the same commit produce identical bytes. Start
// reading at the function pack.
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
	out := flag.String("out", "dist", "output directory")
	archs := flag.String("arch", "amd64,arm64", "comma-separated architectures")
	maintainer := flag.String("maintainer", defaultMaintainer, "Maintainer field of the deb packages")
	flag.Parse()
	if err := pack(*out, strings.Split(*archs, ","), *maintainer); err != nil {
		fmt.Fprintln(os.Stderr, "pack:", err)
		os.Exit(1)
	}
}

// pack builds all packages for the checked-out commit and writes them to the directory out.
func pack(out string, archs []string, maintainer string) error {
	for _, arch := range archs {
		if arch != "amd64" && arch != "arm64" { // others may have different names in Go and Debian
			return fmt.Errorf("unsupported --arch %q; use amd64 or arm64", arch)
		}
	}
	r, err := currentRelease()
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "muster-pack")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work) //nolint:errcheck // best effort; the directory is temporary
	// runs on this machine, to generate packaged files such as the manual page
	nativeBinary, err := r.build(work, runtime.GOOS, runtime.GOARCH)
	if err != nil {
		return err
	}
	common, err := commonFiles(nativeBinary) // all packaged files except the binary, by path
	if err != nil {
		return err
	}
	artifacts, img := files{}, image{release: r, layout: files{}}
	for _, arch := range archs {
		path, err := r.build(work, "linux", arch)
		if err != nil {
			return err
		}
		if common[binaryPath], err = os.ReadFile(path); err != nil {
			return err
		}
		name := fmt.Sprintf("muster_%s_linux_%s", r.version, arch)
		artifacts[name+".tar.gz"] = gzipped(r.tar(common.withPrefix(name + "/")))
		artifacts[fmt.Sprintf("muster_%s_%s.deb", r.debianVersion(), arch)] = r.deb(common, arch, maintainer)
		img.add(common, arch)
	}
	layout := fmt.Sprintf("muster_%s_oci/", r.version)
	artifacts.add(img.finish().withPrefix(layout))
	if err := os.RemoveAll(filepath.Join(out, layout)); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "writing version %s to %s\n", r.version, out)
	return artifacts.write(out)
}

// build compiles a static muster binary into dir and returns its path.
func (r release) build(dir, goos, arch string) (string, error) {
	fmt.Fprintf(os.Stderr, "building for %s/%s\n", goos, arch)
	path := filepath.Join(dir, goos+"-"+arch)
	_, err := runCommand([]string{"CGO_ENABLED=0", "GOOS=" + goos, "GOARCH=" + arch, "GOAMD64=v1", "GOARM64=v8.0"},
		"go", "build", "-trimpath", "-ldflags=-s -w -X muster/cmd/muster/cli.packaged="+r.version, "-o", path, "./cmd/muster")
	return path, err
}

// runCommand runs a command with additional environment variables and returns its standard output.
func runCommand(env []string, command ...string) (string, error) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("run %s: %w", strings.Join(command, " "), err)
	}
	return string(out), nil
}

// write writes the files to dir, with a SHA256SUMS file that `sha256sum -c` can verify.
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
