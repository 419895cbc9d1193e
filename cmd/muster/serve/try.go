package serve

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// demoRack is a join request for three of the demo sleds.
//
//go:embed rack.json
var demoRack []byte

// toTry is what `muster up` suggests. Its lines can be pasted as they are: they name the program as it was started, and a rack file that is put
// into the store for them.
func (c Up) toTry(url string) string {
	commands := []string{
		"declare create h1 atlas --state up",
		"declare status h1",
		"resolve register web w1 --address 10.0.0.5:8080",
		"resolve lookup web",
	}
	if rack := filepath.Join(c.Store, "rack.json"); c.Sleds >= 3 && provide(rack, demoRack) {
		commands = append(commands, "join start r2 -f "+shellPath(rack), "join complete r2")
	}
	program := startedAs(os.Args[0])
	var b strings.Builder
	b.WriteString("Muster is up. In another terminal, try:\n\n")
	for _, command := range append(commands, "status") {
		fmt.Fprintf(&b, "  %s %s --nats %s\n", program, command, url)
	}
	fmt.Fprintf(&b, asPrograms, program, url)
	return b.String()
}

const asPrograms = `
Programs send JSON, with any NATS client:

  %[1]s call --nats %[2]s declare.view.h1
  nats --server %[2]s req muster.declare.set.h1.atlas '{"state":"paused"}'
  nats --server %[2]s sub 'muster.event.>'

`

// provide tells whether a file is there, after writing it if it was not. One that somebody has edited stays.
func provide(file string, content []byte) bool {
	info, err := os.Stat(file)
	return err == nil && info.Size() > 0 || os.WriteFile(file, content, 0o600) == nil
}

var (
	byGoRun  = regexp.MustCompile(`/go-build\d+/b\d+/exe/|/[0-9a-f]{64}-d/`) // its temporary folder, or its cache
	unquoted = regexp.MustCompile(`^[\w./+-]+$`)
)

// startedAs is what starts this program again, by the name that it was started with.
func startedAs(name string) string {
	if _, err := os.Stat("cmd/muster/main.go"); err == nil && byGoRun.MatchString(name) {
		return "go run ./cmd/muster"
	}
	if !strings.Contains(name, "/") { // it is in PATH
		return name
	}
	return shellPath(name)
}

// shellPath is a path as one word for a shell in any folder.
func shellPath(path string) string {
	if whole, err := filepath.Abs(path); err == nil {
		path = whole
	}
	if unquoted.MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
