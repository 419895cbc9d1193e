package serve

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// This file builds the example commands that `muster up` prints after it has started its demo
// fleet.

// demoRack is an example request to join three of the demo sleds into a rack.
//
//go:embed rack.json
var demoRack []byte

// suggestions returns the example commands for the NATS server at url. They can be pasted into a
// shell unchanged, because they invoke the program the way it was started. If the demo has at least
// three sleds, suggestions also writes demoRack to the --store directory and adds commands that use
// that file.
func (c Up) suggestions(url string) string {
	commands := []string{
		"declare create h1 atlas --state up",
		"declare status h1",
		"resolve register web w1 --address 10.0.0.5:8080",
		"resolve lookup web",
	}
	if rack := filepath.Join(c.Store, "rack.json"); c.Sleds >= 3 && ensureFile(rack, demoRack) {
		commands = append(commands, "join start r2 -f "+shellPath(rack), "join complete r2")
	}
	program := invocation(os.Args[0])
	var b strings.Builder
	b.WriteString("Muster is up. In another terminal, try:\n\n")
	for _, command := range append(commands, "status") {
		fmt.Fprintf(&b, "  %s %s --nats %s\n", program, command, url)
	}
	fmt.Fprintf(&b, apiExamples, program, url)
	return b.String()
}

// apiExamples is a format string that takes the program's invocation and the NATS URL.
const apiExamples = `
Programs send JSON, with any NATS client:

  %[1]s call --nats %[2]s declare.view.h1
  nats --server %[2]s req muster.declare.set.h1.atlas '{"state":"paused"}'
  nats --server %[2]s sub 'muster.event.>'

`

// ensureFile writes content to file only if the file is missing or empty, so that a user's edits
// are preserved. It returns false if that write fails.
func ensureFile(file string, content []byte) bool {
	info, err := os.Stat(file)
	return err == nil && info.Size() > 0 || os.WriteFile(file, content, 0o600) == nil
}

var (
	// a binary in the temporary directory or build cache of `go run`
	goRunPath = regexp.MustCompile(`/go-build\d+/b\d+/exe/|/[0-9a-f]{64}-d/`)
	shellSafe = regexp.MustCompile(`^[\w./+-]+$`) // a word that needs no quoting
)

// invocation returns the shell command that runs this program again, given its os.Args[0].
func invocation(argv0 string) string {
	if _, err := os.Stat("cmd/muster/main.go"); err == nil && goRunPath.MatchString(argv0) {
		return "go run ./cmd/muster"
	}
	if !strings.Contains(argv0, "/") { // found through PATH
		return argv0
	}
	return shellPath(argv0)
}

// shellPath makes path absolute and quotes it for a shell if necessary.
func shellPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if shellSafe.MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
