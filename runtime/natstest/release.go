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

// Releases of nats-server that the product promises to work with, the oldest first.
var Releases = []string{"2.12.1", "2.14", "2.15"}

// newest is the version that stands for a release: the newest there was when it was last looked for.
var newest = map[string]string{
	"2.11": "2.11.17", // too old
	"2.12": "2.12.15",
	"2.14": "2.14.10",
	"2.15": "2.15.3",
}

// StartRelease starts one nats-server of another release, with JetStream, as a process of its own, and returns when it takes
// connections. release is "2.12", "2.14" or "2.15" for the newest of those, or a whole version such as "2.12.1". The node
// stops, starts and keeps its address like any other; [Node.Kill] ends it with SIGKILL. What reaches into a server in this
// process ([Node.Server], [Node.DisableJetStream]) it does not have.
//
// Go builds the server from its module proxy and keeps the binary in its own cache: the first use of a version takes about
// half a minute of processor time, later ones a second. That is too much for go test ./..., so
//
//   - a test that holds on any release asks for [Start] and says nothing of releases. .ci/servers runs it on each, by
//     NATSTEST_RELEASE=2.14 in the environment; add it to the list there;
//   - a test that is about releases asks for StartRelease, in a file with the line "//go:build releases" on top. .ci/servers
//     runs all of these: go test -tags releases -run TestX ./runtime
func StartRelease(t testing.TB, release string, opts ...Option) *Node {
	t.Helper()
	n := reserveOne(t, opts)
	n.release = release
	n.Up()
	return n
}

// release is of which [Start] and its like give a server, "" for the one that is compiled in.
var release = os.Getenv("NATSTEST_RELEASE")

// Become has the node be of another release from its next start on, with what it stored before.
func (n *Node) Become(release string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.release = release
}

var (
	builtMu sync.Mutex
	built   = map[string]string{}
)

// moduleFlags apply to this module only, and make the build of another one fail.
var moduleFlags = regexp.MustCompile(`-mod(file)?=\S*`)

// build returns the binary of a release.
func build(release string) (string, error) {
	version, known := newest[release]
	if !known {
		version = release
	}
	builtMu.Lock()
	defer builtMu.Unlock()
	if file := built[version]; file != "" {
		return file, nil
	}
	// What "go run" runs lies in Go's cache from the second time on; the first time it is gone when "go run" ends.
	for range 3 {
		var failure bytes.Buffer
		cmd := exec.Command("go", "run", "-exec", "echo", "github.com/nats-io/nats-server/v2@v"+version)
		flags := moduleFlags.ReplaceAllString(os.Getenv("GOFLAGS"), "")
		cmd.Dir, cmd.Env, cmd.Stderr = os.TempDir(), append(os.Environ(), "GOFLAGS="+flags), &failure
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("build nats-server %s: %w\n%s", version, err, failure.Bytes())
		}
		file := strings.TrimSpace(string(out))
		if _, err := os.Stat(file); err == nil {
			built[version] = file
			return file, nil
		}
	}
	return "", errors.New("build nats-server " + version + ": Go's cache does not keep it")
}
