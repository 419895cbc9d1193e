// Package manifest reads files that say what hives should run. Start with [Find], and give each file to [Fleet.Add].
//
// A document is the body of declare.apply with "hive" in it. Those of one hive are put together, so that it is changed in one revision.
package manifest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"muster/cmd/muster/call/internal/document"
	"muster/internal/agentconfig"
	"muster/runtime/payload"
	"muster/wire"
)

// MaxFile is the size of the largest file, in bytes: some 50,000 hives of a few agents.
const MaxFile = 32 << 20

// Find lists the YAML and JSON files in a folder and below it, in order of their names, without what is hidden. Of a file it is that file.
func Find(path string) ([]string, error) { return find(path, true, map[string]bool{}) }

func find(path string, named bool, seen map[string]bool) (files []string, err error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case !info.IsDir() && (named || info.Mode().IsRegular() && (IsYAML(path) || isJSON(path))):
		return []string{path}, nil
	case !info.IsDir():
		return nil, nil
	}
	folder, err := filepath.EvalSymlinks(path)
	if err != nil || seen[folder] {
		return nil, err
	}
	seen[folder] = true
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") {
			below, err := find(filepath.Join(path, e.Name()), false, seen)
			if err != nil {
				return nil, err
			}
			files = append(files, below...)
		}
	}
	return files, err
}

func isJSON(file string) bool { return strings.EqualFold(filepath.Ext(file), ".json") }

// Fleet is what files say, by hive.
type Fleet map[string]*Hive

// Hive is what all documents say of one hive.
type Hive struct {
	Body    wire.Apply
	origins map[string]origin // of agents, and of the first document under ""
}

// Place is the file and line that an error of declare.apply is about.
func (h *Hive) Place(details map[string]any) string {
	agent, _ := details["agent"].(string)
	field, _ := details["field"].(string)
	if field == "" && agent != "" {
		field = "agents." + agent
	}
	agent, _, _ = strings.Cut(strings.TrimPrefix(field, "agents."), ".")
	return cmp.Or(h.origins[agent], h.origins[""]).place(field)
}

// Add adds the documents of a file, and returns its mistakes, each with its place.
func (f Fleet) Add(file string, text []byte) (mistakes []error) {
	var all []*document.Document
	var err error
	switch {
	case len(text) > MaxFile:
		err = fmt.Errorf("it has more than %d bytes", MaxFile)
	case isJSON(file) || !IsYAML(file) && bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")):
		all, err = document.JSON(text)
	default:
		all, err = document.YAML(text, reflect.TypeFor[entry]())
	}
	for _, d := range all {
		if e := f.add(origin{file, d}); e != nil {
			field, _ := e.Details["field"].(string)
			mistakes = append(mistakes, fmt.Errorf("%s: %s", origin{file, d}.place(field), e.Message))
		}
	}
	if err != nil {
		mistakes = append(mistakes, fmt.Errorf("%s: %w", file, err))
	}
	return mistakes
}

// origin is a document in a file.
type origin struct {
	file string
	*document.Document
}

// place returns "file:line" for the field at a dotted path.
func (o origin) place(path string) string {
	if o.Document == nil {
		return ""
	}
	return fmt.Sprintf("%s:%d", o.file, o.Line(path))
}

// entry is a [wire.Apply] with its hive.
type entry struct {
	Hive       string                 `json:"hive"`
	Agents     map[string]*wire.Agent `json:"agents"`
	DryRun     bool                   `json:"dry_run"`
	Existing   bool                   `json:"existing"`
	IfRevision *uint64                `json:"if_revision"`
	Reply      string                 `json:"reply"` // means nothing here
}

func (f Fleet) add(d origin) *wire.Error {
	var e entry
	if err := payload.Decode(d.JSON, &e); err != nil {
		return wire.AsError(err)
	}
	if reflect.ValueOf(e).IsZero() { // {}, or only extensions
		return nil
	}
	if !wire.ValidName(e.Hive) {
		return wire.Invalid("hive", "hive is required, and must match %s", wire.NamePattern)
	}
	if e.Agents == nil {
		return wire.Invalid("agents", "agents is required")
	}
	h := f[e.Hive]
	if h == nil {
		h = &Hive{wire.Apply{Agents: map[string]*wire.Agent{}, DryRun: e.DryRun, Existing: e.Existing}, map[string]origin{"": d}}
		f[e.Hive] = h
	}
	h.Body.IfRevision = cmp.Or(h.Body.IfRevision, e.IfRevision)
	if e.DryRun != h.Body.DryRun || e.Existing != h.Body.Existing || e.IfRevision != nil && *e.IfRevision != *h.Body.IfRevision {
		return wire.Invalid("", "the documents of hive %s must agree in dry_run, existing and if_revision; the first is %s", e.Hive, h.origins[""].place(""))
	}
	for _, name := range slices.Sorted(maps.Keys(e.Agents)) {
		field := "agents." + name
		switch agent, other := e.Agents[name], h.Body.Agents[name]; {
		case !wire.ValidName(name):
			return wire.Invalid(field, "a member of agents is not a name: it must match %s", wire.NamePattern)
		case agent == nil || *agent == wire.Agent{} || agent.State != "" && !agent.State.Valid():
			return wire.Invalid(field+".state", "%s.state must be one of up, offline, paused, destroyed", field)
		case agent.Config != "" && agent.Patch != "":
			return wire.Invalid(field+".patch", "%s has both config and patch; give one of them", field)
		case other != nil && !sameRequest(*other, *agent):
			return wire.Invalid(field, "agent %s of hive %s is declared differently in %s", name, e.Hive, h.origins[name].place(field))
		default:
			h.Body.Agents[name], h.origins[name] = agent, d
		}
	}
	return nil
}

// sameRequest reports whether a and b ask for the same. No config keeps the stored one; {} removes it.
func sameRequest(a, b wire.Agent) bool {
	return a.State == b.State && (a.Config == "") == (b.Config == "") &&
		agentconfig.Equal(a.Config, b.Config) && agentconfig.Equal(a.Patch, b.Patch)
}
