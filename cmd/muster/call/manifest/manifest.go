// Package manifest reads the input files of `muster apply`, which declare the agents that each hive
// should run. Start with [Find], and pass each file to [Set.Add].
//
// A YAML or JSON document describes a hive or an app. That of a hive is the body of a declare.apply
// request, with the added fields "hive" and "labels". All documents for one hive are merged into one
// request, so that its agents change atomically. That of an app is the body of an app.apply request,
// with the added field "app".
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
	"muster/cmd/muster/internal/docfiles"
	"muster/internal/agentconfig"
	"muster/runtime/payload"
	"muster/wire"
)

// MaxFile is the maximum size of an input file in bytes: enough for about 50,000 hives with a few agents
// each.
const MaxFile = 32 << 20

// Find returns the YAML and JSON files in and below the directory path, in name order. It follows
// symbolic links and skips hidden entries. If path is a file, Find returns it regardless of its
// extension.
func Find(path string) (files []string, err error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.IsDir() {
		return []string{path}, nil
	}
	docfiles.Walk(path, func(string) bool { return false }, func(file string, cause error) { files, err = append(files, file), cmp.Or(err, cause) })
	if err != nil {
		return nil, err
	}
	slices.SortFunc(files, docfiles.Compare)
	return files, nil
}

func isJSON(file string) bool { return strings.EqualFold(filepath.Ext(file), ".json") }

// Fleet holds the merged contents of all files, by hive name.
type Fleet map[string]*Hive

// Hive holds the merged documents of one hive.
type Hive struct {
	Body    wire.Apply         // the declare.apply request to send
	Labels  map[string]*string // the labels to set, and with nil those to remove
	origins map[string]origin  // the document that declares each agent; key "" is the hive's first document
}

// Place returns the "file:line" that caused a declare.apply error, given the details of the error
// reply. The location is in the document that declares the agent that the details name, or in the
// hive's first document if they name none.
func (h *Hive) Place(details map[string]any) string {
	agent, _ := details["agent"].(string)
	field, _ := details["field"].(string)
	if field == "" && agent != "" {
		field = "agents." + agent
	}
	agent, _, _ = strings.Cut(strings.TrimPrefix(field, "agents."), ".")
	return cmp.Or(h.origins[agent], h.origins[""]).location(field)
}

// Add is like [Set.Add], but ignores apps.
func (f Fleet) Add(file string, text []byte) (errs []error) {
	return Set{f, map[string]*App{}}.Add(file, text)
}

// Add merges the documents in text, the contents of file, into s. It returns the first error of
// each invalid document, and any error in parsing the file. Each is prefixed with the file name
// and, where known, the line.
func (s Set) Add(file string, text []byte) (errs []error) {
	var docs []*document.Document
	var err error
	switch {
	case len(text) > MaxFile:
		err = fmt.Errorf("the file is larger than %d bytes", MaxFile)
	case isJSON(file) || !IsYAML(file) && bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")):
		docs, err = document.JSON(text)
	default:
		docs, err = document.YAML(text, reflect.TypeFor[entry]())
	}
	for _, d := range docs {
		if e := s.add(origin{file, d}); e != nil {
			field, _ := e.Details["field"].(string)
			errs = append(errs, fmt.Errorf("%s: %s", origin{file, d}.location(field), e.Message))
		}
	}
	if err != nil {
		errs = append(errs, fmt.Errorf("%s: %w", file, err))
	}
	return errs
}

// origin is a document together with the name of its file.
type origin struct {
	file string
	*document.Document
}

// location returns "file:line" for the field at a dotted path, or "" for the zero origin.
func (o origin) location(path string) string {
	if o.Document == nil {
		return ""
	}
	return fmt.Sprintf("%s:%d", o.file, o.Line(path))
}

// entry is the schema of a document. It has either the fields of a hive or those of an app.
type entry struct {
	Hive       string                 `json:"hive"`
	Agents     map[string]*wire.Agent `json:"agents"`
	DryRun     bool                   `json:"dry_run"`
	Existing   bool                   `json:"existing"`    // fail if any of the agents is not declared yet
	IfRevision *uint64                `json:"if_revision"` // fail unless the hive's declaration has this revision
	Reply      string                 `json:"reply"`       // selects the reply format in a request; accepted but ignored here
	Labels     map[string]*string     `json:"labels"`

	App      string            `json:"app"`
	Select   map[string]string `json:"select"`
	Config   wire.Config       `json:"config"`
	Rollout  wire.AppRollout   `json:"rollout"`
	Release  []string          `json:"release" numbers:"as text"`
	Schedule string            `json:"schedule,omitzero"`
	MaxHives *int              `json:"max_hives"`
}

// add validates one document and adds it to s.
func (s Set) add(d origin) *wire.Error {
	var e entry
	if err := payload.Decode(d.JSON, &e); err != nil {
		return wire.AsError(err)
	}
	// Skip a document that is empty or had only "x-" fields. Such fields exist to hold YAML
	// anchors, and are left out of d.JSON.
	if reflect.ValueOf(e).IsZero() {
		return nil
	}
	if e.App != "" || e.Select != nil || e.Config != "" || !reflect.ValueOf(e.Rollout).IsZero() || e.Release != nil || e.Schedule != "" || e.MaxHives != nil {
		return s.addApp(e, d)
	}
	return s.Hives.add(e, d)
}

// add merges a document into its hive's request.
func (f Fleet) add(e entry, d origin) *wire.Error {
	if !wire.ValidName(e.Hive) {
		return wire.Invalid("hive", "hive is required, and must match %s", wire.NamePattern)
	}
	if e.Agents == nil && e.Labels == nil {
		return wire.Invalid("agents", "agents is required, unless the document sets labels")
	}
	h := f[e.Hive]
	if h == nil {
		h = &Hive{wire.Apply{Agents: map[string]*wire.Agent{}, DryRun: e.DryRun, Existing: e.Existing}, map[string]*string{}, map[string]origin{"": d}}
		f[e.Hive] = h
	}
	h.Body.IfRevision = cmp.Or(h.Body.IfRevision, e.IfRevision)
	if e.DryRun != h.Body.DryRun || e.Existing != h.Body.Existing || e.IfRevision != nil && *e.IfRevision != *h.Body.IfRevision {
		return wire.Invalid("", "all documents of hive %s must agree in dry_run, existing and if_revision; the first is at %s", e.Hive, h.origins[""].location(""))
	}
	for _, name := range slices.Sorted(maps.Keys(e.Agents)) {
		field := "agents." + name
		switch agent, existing := e.Agents[name], h.Body.Agents[name]; {
		case !wire.ValidName(name):
			return wire.Invalid(field, "invalid agent name in agents: it must match %s", wire.NamePattern)
		case agent == nil || *agent == wire.Agent{} || agent.State != "" && !agent.State.Valid():
			return wire.Invalid(field+".state", "%s.state must be one of up, offline, paused, destroyed", field)
		case agent.Config != "" && agent.Patch != "":
			return wire.Invalid(field+".patch", "%s has both config and patch; use only one", field)
		case existing != nil && !sameRequest(*existing, *agent):
			return wire.Invalid(field, "agent %s of hive %s is declared differently in %s", name, e.Hive, h.origins[name].location(field))
		default:
			h.Body.Agents[name], h.origins[name] = agent, d
		}
	}
	return h.addLabels(e)
}

func (h *Hive) addLabels(e entry) *wire.Error {
	for _, key := range slices.Sorted(maps.Keys(e.Labels)) {
		value := e.Labels[key]
		switch earlier, isSet := h.Labels[key]; {
		case !wire.ValidName(key) || value != nil && !wire.ValidName(*value):
			return wire.Invalid("labels."+key, "keys and values of labels must match %s", wire.NamePattern)
		case isSet && !reflect.DeepEqual(earlier, value):
			return wire.Invalid("labels."+key, "label %s of hive %s has another value in an earlier document", key, e.Hive)
		}
		h.Labels[key] = value
	}
	return nil
}

// sameRequest reports whether a and b request the same change. An absent config differs from {}: an
// absent one leaves the agent's stored config unchanged, whereas {} removes it.
func sameRequest(a, b wire.Agent) bool {
	return a.State == b.State && (a.Config == "") == (b.Config == "") &&
		agentconfig.Equal(a.Config, b.Config) && agentconfig.Equal(a.Patch, b.Patch)
}
