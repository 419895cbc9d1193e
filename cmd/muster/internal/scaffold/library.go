package scaffold

import (
	"io/fs"
	"strings"
)

// libraryModules are the modules that the embedded packages need. TestLibraryModules compares the list
// with the output of the go command.
var libraryModules = strings.Fields(`
	github.com/bahlo/generic-list-go github.com/beorn7/perks github.com/buger/jsonparser
	github.com/cespare/xxhash/v2 github.com/cloudevents/sdk-go/v2 github.com/go-json-experiment/json
	github.com/invopop/jsonschema github.com/json-iterator/go github.com/klauspost/compress
	github.com/modern-go/concurrent github.com/modern-go/reflect2 github.com/munnerz/goautoneg
	github.com/nats-io/nats.go github.com/nats-io/nkeys github.com/nats-io/nuid github.com/netresearch/go-cron
	github.com/pb33f/ordered-map/v2 github.com/prometheus/client_golang
	github.com/prometheus/client_model github.com/prometheus/common github.com/prometheus/procfs
	github.com/synadia-io/orbit.go/jetstreamext
	github.com/synadia-io/orbit.go/natsext go.yaml.in/yaml/v4 golang.org/x/crypto golang.org/x/net
	golang.org/x/sync golang.org/x/sys golang.org/x/text google.golang.org/protobuf`)

// librarySources returns the contents of all files in muster, by path.
func librarySources(muster fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	return files, fs.WalkDir(muster, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[name], err = fs.ReadFile(muster, name)
		}
		return err
	})
}

// libraryRequirements returns the go directive of Muster's go.mod, and its lines for libraryModules.
func libraryRequirements(goMod string) (goVersion, requirements string) {
	versions := map[string]string{}
	for line := range strings.Lines(goMod) {
		if words := strings.Fields(line); len(words) >= 2 {
			versions[words[0]] = words[1]
		}
	}
	for _, module := range libraryModules {
		requirements += "\t" + module + " " + versions[module] + "\n"
	}
	return "go " + versions["go"], requirements
}
