package pages

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/screen"
	"muster/wire"
)

// This file displays agents' configs. A config refers to secrets by name and never holds their values.

const maxDiffValueLen = 80

// config returns c collapsed under its hash, with one line per top-level field. Deeper indentation
// could multiply the size of a config. id must be unique within the page.
func config(id string, c wire.Config) Cell {
	if c.Hash() == "" {
		return nil
	}
	fields, shown := fieldsOf(c), &Config{ID: id}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		shown.Lines = append(shown.Lines, name+": "+string(fields[name]))
	}
	return Cell{{Text: c.Hash(), Config: shown}}
}

// fieldsOf returns the top-level fields of c. It treats a malformed config as a single field.
func fieldsOf(c wire.Config) (fields map[string]jsontext.Value) {
	if json.Unmarshal([]byte(cmp.Or(c, wire.NoConfig)), &fields) != nil {
		return map[string]jsontext.Value{"config": jsontext.Value(c)}
	}
	return fields
}

// diffConfigs returns a line for each field that differs. It descends depth levels into objects,
// such as "env".
func diffConfigs(from, to wire.Config, depth int) (diff []string) {
	before, after := fieldsOf(from), fieldsOf(to)
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		a, b := string(before[name]), string(after[name])
		switch {
		case a == b:
		case a == "":
			diff = append(diff, fmt.Sprintf("%s set to %s", name, truncate(b, maxDiffValueLen)))
		case b == "":
			diff = append(diff, name+" removed")
		case depth > 0 && isObject(a) && isObject(b):
			for _, line := range diffConfigs(wire.Config(a), wire.Config(b), depth-1) {
				diff = append(diff, name+"."+line)
			}
		default:
			a, b = screen.Contrast(a, b, maxDiffValueLen)
			diff = append(diff, fmt.Sprintf("%s %s → %s", name, a, b))
		}
	}
	return diff
}

func isObject(value string) bool {
	return strings.HasPrefix(value, "{") && jsontext.Value(value).IsValid()
}
