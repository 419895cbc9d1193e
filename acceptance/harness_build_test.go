package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"muster/internal/testing/checkout"
)

// binaryDir is the temporary directory for the binaries that the tests build.
var binaryDir string

// target describes a program that the tests build.
type target struct {
	pkg   string   // the import path of its main package
	dir   string   // the directory of its module; "" for this checkout
	flags []string // of the go command
	env   []string
}

// buildTo builds the program as the given file.
//
// It uses go run because Go caches the executables of that command, so that the next run of the tests
// need not link them again. With -exec cp, the command copies the executable instead of running it.
func (p target) buildTo(file string) error {
	build := checkout.Go(slices.Concat([]string{"run", "-exec", "cp"}, p.flags, []string{p.pkg, file})...)
	if p.dir != "" {
		build.Dir = p.dir
	}
	build.Env = append(build.Environ(), p.env...)

	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", p.pkg, err, out)
	}
	return nil
}

var (
	buildsMu sync.Mutex
	builds   = map[string]func() (string, error){} // by the printed form of the target
)

// build returns the path of the program, which all tests share. The first call builds it.
func (p target) build(t testing.TB) string {
	t.Helper()
	key := fmt.Sprint(p)

	buildsMu.Lock()
	once := builds[key]
	if once == nil {
		file := filepath.Join(binaryDir, fmt.Sprint(len(builds)), filepath.Base(p.pkg))
		once = sync.OnceValues(func() (string, error) {
			if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
				return "", err
			}
			return file, p.buildTo(file)
		})
		builds[key] = once
	}
	buildsMu.Unlock()

	file, err := once()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// buildProgram builds the main package in a directory of this checkout, and returns the program's path.
func buildProgram(t testing.TB, dir string) string {
	t.Helper()
	return target{pkg: filepath.Join("muster/acceptance", dir), flags: buildFlags}.build(t)
}

// natsTool returns the path of the nats command-line tool.
func natsTool(t testing.TB) string {
	t.Helper()
	return target{pkg: "github.com/nats-io/natscli/nats", flags: []string{"-modfile=tools/go.mod"}}.build(t)
}

// musterBinary builds muster on first use and returns its path. Tests in fake time do not need it.
var musterBinary = sync.OnceValue(func() string {
	muster := target{pkg: "muster/cmd/muster", flags: buildFlags}
	if err := muster.buildTo(binaryPath()); err != nil {
		panic(err)
	}
	return binaryPath()
})

func binaryPath() string { return filepath.Join(binaryDir, "program") }
