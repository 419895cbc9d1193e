package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

const deployNATS = "../../deploy/nats"

// generatedFiles maps the path of each file under deploy/ that holds muster's output to the
// arguments that print it.
func generatedFiles() map[string][]string {
	perms := []string{"perms", "--role", "function:all"}
	for _, name := range builtin.Names() {
		perms = append(perms, "--role", "function:"+name)
	}
	for _, role := range []string{"operator", "trigger", "reader", "dead", "hive:h1", "sled:913-0000019:2FAKE001"} {
		perms = append(perms, "--role", role)
	}
	return map[string][]string{
		"../../deploy/kubernetes/streams.yaml": {"topology", "--replicas", "3", "--format", "nack"},
		deployNATS + "/accounts.conf":          perms,
	}
}

// The generated files under deploy/ match muster's current output. To regenerate them, run: go test
// ./cmd/muster -run TestDeploy -update
func TestDeploy_FilesAreWhatTheProgramMakes(t *testing.T) {
	if *update {
		for _, kind := range []string{"buckets", "streams"} {
			if err := os.RemoveAll(filepath.Join(deployNATS, kind)); err != nil {
				t.Fatal(err)
			}
		}
		if r := muster.Run("topology", "--replicas", "3", "--out", deployNATS); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
	}
	for file, command := range generatedFiles() {
		want := muster.Run(command...)
		if *update {
			if err := os.WriteFile(file, []byte(want.Out), 0o644); err != nil { //nolint:gosec // a file of the repository
				t.Fatal(err)
			}
		}
		if got, err := os.ReadFile(file); err != nil || want.Code != cli.OK || string(got) != want.Out {
			t.Errorf("%s is not what muster %s prints (%v)", file, strings.Join(command, " "), err)
		}
	}
	dir := t.TempDir()
	if r := muster.Run("topology", "--replicas", "3", "--out", dir); r.Code != cli.OK {
		t.Fatal(r.Err)
	}
	if len(clitest.Files(t, dir)) == 0 {
		t.Error("no files made")
	}
	for _, kind := range []string{"buckets", "streams"} {
		made, there := clitest.Files(t, filepath.Join(dir, kind)), clitest.Files(t, filepath.Join(deployNATS, kind))
		for name, text := range made {
			if there[name] != text {
				t.Errorf("%s/%s/%s is not what muster topology makes", deployNATS, kind, name)
			}
		}
		for name := range there {
			if made[name] == "" {
				t.Errorf("%s/%s/%s is nothing that muster topology makes", deployNATS, kind, name)
			}
		}
	}
}

// A server accepts, unmodified, each stream configuration that `muster topology` writes. `muster
// serve` then finds no configuration drift and creates no additional streams.
func TestTopology_IsTakenByAServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		nc := natstest.Connect(t, node.URL())
		dir := t.TempDir()
		if r := muster.Run("topology", "--out", dir); r.Code != cli.OK {
			t.Fatal(r.Err)
		}
		for name, text := range clitest.Files(t, dir) {
			var c struct {
				Name string `json:"name"`
			}
			if err := json.Unmarshal([]byte(text), &c); err != nil || topologyFile(c.Name) != name {
				t.Fatalf("%s: %v, names %q", name, err, c.Name)
			}
			if m, err := nc.Request(wire.APIStreamCreate(c.Name), []byte(text), nats.DefaultTimeout*5); err != nil || strings.Contains(string(m.Data), `"error"`) {
				t.Errorf("%s: %v, %s", name, err, m.Data)
			}
		}
		muster.Serve(t, node.URL()) // it says that it is ready once no check finds a difference
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		have := 0
		for name := range js.StreamNames(t.Context()).Name() {
			have++
			if _, err := os.Stat(filepath.Join(dir, topologyFile(name))); err != nil {
				t.Errorf("Muster made %s, which muster topology does not know", name)
			}
		}
		if want := len(clitest.Files(t, dir)); have != want {
			t.Errorf("%d streams, %d files", have, want)
		}
	})
}
