package natstest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// Releases lists the nats-server releases that Muster supports, oldest first. Each entry is a valid
// argument for [StartRelease].
var Releases = []string{"2.12.1", "2.14", "2.15"}

// latestPatch maps a minor release to the patch version that tests run for it. The map is updated
// manually.
var latestPatch = map[string]string{
	"2.11": "2.11.17", // unsupported; for tests of a server that is too old
	"2.12": "2.12.15",
	"2.14": "2.14.10",
	"2.15": "2.15.3",
}

// StartRelease starts a single server of the given nats-server release as a child process, with
// JetStream, and waits until it accepts connections. release is either a minor release ("2.12",
// "2.14" or "2.15"), which selects a pinned recent patch version, or a full version such as
// "2.12.1".
//
// The node can be stopped and restarted on the same address like any other, and also supports
// [Node.Kill]. Methods that need an in-process server ([Node.Server], [Node.DisableJetStream]) do
// not work on it.
//
// The go command fetches the server from the module proxy, builds it and caches the binary. The
// first use of a version takes about 30 s of CPU time, and later uses take a second. That is too
// slow for "go test ./...", so only ".ci/run full" runs these tests:
//
//   - A test that must pass on every release calls [Start]. Add it to the step "servers" in .ci/steps, which
//     runs it once per release by setting NATSTEST_RELEASE.
//   - A test of a specific release, or of an upgrade, calls StartRelease in the full tier
//     (TEST_TIER=full).
func StartRelease(t testing.TB, release string, opts ...Option) *Node {
	t.Helper()
	n := reserveOne(t, opts) // allocates the address and data directory, but starts no server yet
	n.release = release
	n.Up()
	return n
}

// defaultRelease returns the release that [Start], [StartOne] and [Reserve] use for a single server. If
// it is empty, they use the server that is compiled into the test binary.
func defaultRelease() string { return os.Getenv("NATSTEST_RELEASE") }

// Become sets the nats-server release that the node runs from its next start on. The stored data is
// retained, so Become followed by [Node.Restart] simulates an upgrade or downgrade.
func (n *Node) Become(release string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.release = release
}

var (
	binariesMu sync.Mutex
	binaries   = map[string]string{} // path of the built binary, by full version
)

// moduleFlags matches the -mod and -modfile flags in GOFLAGS. They apply only to this module and
// would break the build of nats-server.
var moduleFlags = regexp.MustCompile(`-mod(file)?=\S*`)

// buildServer builds the given nats-server release if necessary and returns the path of its binary.
func buildServer(release string) (string, error) {
	version, ok := latestPatch[release]
	if !ok {
		version = release
	}
	binariesMu.Lock()
	defer binariesMu.Unlock()
	if file := binaries[version]; file != "" {
		return file, nil
	}
	// "go run -exec echo" prints the path of the binary instead of running it. The first run prints
	// a temporary path, which is deleted when the command exits. Later runs print a path in the
	// build cache, so repeat until the file exists.
	for range 3 {
		var stderr bytes.Buffer
		cmd := exec.Command("go", "run", "-exec", "echo", "github.com/nats-io/nats-server/v2@v"+version)
		flags := moduleFlags.ReplaceAllString(os.Getenv("GOFLAGS"), "")
		cmd.Dir, cmd.Env, cmd.Stderr = os.TempDir(), append(os.Environ(), "GOFLAGS="+flags), &stderr
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("build nats-server %s: %w\n%s", version, err, stderr.Bytes())
		}
		file := strings.TrimSpace(string(out))
		if _, err := os.Stat(file); err == nil {
			binaries[version] = file
			return file, nil
		}
	}
	return "", errors.New("build nats-server " + version + ": the Go build cache does not retain the binary")
}
