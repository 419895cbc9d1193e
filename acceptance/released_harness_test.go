package acceptance

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"muster/internal/release"
)

// The released commits. Programs written against them, and the data they stored, keep working.
const (
	firstRelease  = "81a68dc"
	secondRelease = "a13c4cc"
	thirdRelease  = "acf60c8"
	fourthRelease = "c9e60e17"
)

// allReleases is in the order of the format versions, which count from 1.
var allReleases = []string{firstRelease, secondRelease, thirdRelease, fourthRelease}

// releasesFrom returns a release and all later ones.
func releasesFrom(oldest string) []string {
	return allReleases[slices.Index(allReleases, oldest):]
}

// hasOlderFormat reports whether the current code must warn of a release's replicas. The latest release
// shares its format version with the current code until a request or a record changes.
func hasOlderFormat(commit string) bool {
	version := slices.Index(allReleases, commit) + 1
	return version != release.Current
}

// eachRelease runs a test with the binary of each release.
func eachRelease(t *testing.T, test func(t *testing.T, release, file string)) {
	t.Parallel()

	for _, commit := range allReleases {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			test(t, commit, buildReleased(t, commit))
		})
	}
}

// bankPackages says where each release with custom functions has the program bank.
var bankPackages = map[string]string{
	thirdRelease:  "./acceptance/internal/bank",
	fourthRelease: "./internal/testing/bank",
}

// building allows one build at a time, so that the releases' common dependencies are compiled once.
var building sync.Mutex

// buildReleased builds the programs of a release from this repository's history, once, and returns the
// path of its muster. With -trimpath, the build cache serves later runs although the directory differs.
func buildReleased(t *testing.T, commit string) string {
	t.Helper()
	building.Lock()
	defer building.Unlock()

	dir := filepath.Join(binaryDir, commit)
	binary := filepath.Join(dir, "muster")
	if fileExists(binary) {
		return binary
	}

	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	packages := []string{"./cmd/muster"}
	if bank, ok := bankPackages[commit]; ok {
		packages = append(packages, bank)
	}

	source := extractReleased(t, commit)
	for _, pkg := range packages {
		program := target{pkg: pkg, dir: source, flags: []string{"-trimpath"}}
		if err := program.buildTo(filepath.Join(dir, filepath.Base(pkg))); err != nil {
			t.Fatalf("release %s: %v", commit, err)
		}
	}
	return binary
}

// extractReleased returns a temporary directory with the source of a release.
func extractReleased(t *testing.T, commit string) string {
	t.Helper()

	const script = `git -C .. -c safe.directory='*' archive "$1" | tar -x -C "$2"`
	dir := t.TempDir()
	extract := exec.Command("bash", "-o", "pipefail", "-c", script, "bash", commit, dir)
	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("extract %s, which needs a clone with history: %v\n%s", commit, err, out)
	}
	return dir
}

// launchReleased starts the binary of a release.
func launchReleased(t *testing.T, file string, args ...string) *program {
	t.Helper()

	p := newProgram(t, args...)
	p.cmd.Path = file
	p.checkPermissions = false
	p.start()
	return p
}
