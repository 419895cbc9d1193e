package scaffold

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// libraryPackages are the packages that a function imports.
var libraryPackages = []string{"fn", "fn/fntest", "client"}

// libraryModules are the modules that libraryPackages need. TestLibraryModules compares the list
// with the output of the go command.
var libraryModules = strings.Fields(`
	github.com/bahlo/generic-list-go github.com/beorn7/perks github.com/buger/jsonparser
	github.com/cespare/xxhash/v2 github.com/cloudevents/sdk-go/v2 github.com/go-json-experiment/json
	github.com/invopop/jsonschema github.com/json-iterator/go github.com/klauspost/compress
	github.com/modern-go/concurrent github.com/modern-go/reflect2 github.com/munnerz/goautoneg
	github.com/nats-io/nats.go github.com/nats-io/nkeys github.com/nats-io/nuid
	github.com/pb33f/ordered-map/v2 github.com/prometheus/client_golang
	github.com/prometheus/client_model github.com/prometheus/common github.com/prometheus/procfs
	github.com/synadia-io/orbit.go/jetstreamext
	github.com/synadia-io/orbit.go/natsext go.yaml.in/yaml/v4 golang.org/x/crypto golang.org/x/net
	golang.org/x/sync golang.org/x/sys google.golang.org/protobuf`)

// librarySources returns the module files and the sources of libraryPackages and of everything that
// they import from Muster, without tests.
func librarySources(muster fs.FS) (map[string][]byte, error) {
	files := map[string][]byte{}
	names, dirs := []string{"go.mod", "go.sum", "LICENSE"}, slices.Clone(libraryPackages)
	for next := 0; next < len(dirs) || len(names) > 0; {
		if len(names) == 0 {
			names, _ = fs.Glob(muster, path.Join(dirs[next], "*.go")) // the pattern is valid
			names, next = slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }), next+1
			continue
		}
		name := names[0]
		names = names[1:]
		content, err := fs.ReadFile(muster, name)
		if err != nil {
			return nil, err
		}
		if files[name] = content; path.Ext(name) != ".go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, content, parser.ImportsOnly)
		if err != nil {
			return nil, err
		}
		for _, spec := range file.Imports {
			imported, _ := strconv.Unquote(spec.Path.Value) // the parser has checked it
			if dir, isOwn := strings.CutPrefix(imported, "muster/"); isOwn && !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return files, nil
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
