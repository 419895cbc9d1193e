// Package document converts YAML and JSON files to JSON request bodies, and records the line of
// each field for error messages. Start with [YAML] or [JSON].
//
// The conversion is guided by the Go type that will decode the result. Where that type has a
// string, an unquoted YAML number or boolean becomes a string with its literal text. Fields keep
// their order, and numbers keep their exact digits.
package document

import (
	"bytes"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/payload"
)

// Document is one document of a file, converted to JSON. A YAML file can contain several.
type Document struct {
	JSON []byte

	lines map[string]int // line number by dotted field path; "" is the document itself
	steps int            // YAML nodes visited; limited because YAML aliases can expand without bound
}

const (
	// extensionPrefix marks top-level fields that are ignored. As in Docker Compose files, users
	// define YAML anchors in them.
	extensionPrefix = "x-"
	// maxLineDepth is the number of nesting levels for which lines are recorded. It is enough for a
	// path such as agents.web.config.check.timeout.
	maxLineDepth = 5
)

// Line returns the line of the field at a dotted path, or of its nearest parent that is present.
func (d *Document) Line(path string) int {
	for path != "" && d.lines[path] == 0 {
		path = path[:max(strings.LastIndexAny(path, ".["), 0)]
	}
	return d.lines[path]
}

// IsYAML reports whether a file's name ends in .yaml or .yml.
func IsYAML(file string) bool {
	ext := strings.ToLower(filepath.Ext(file))
	return ext == ".yaml" || ext == ".yml"
}

// Single is like [YAML] for a text that must contain exactly one document. into is the Go type that
// will decode the resulting JSON.
func Single(text []byte, into reflect.Type) (*Document, error) {
	all, err := YAML(text, into)
	if err != nil {
		return nil, err
	}
	if len(all) != 1 {
		return nil, fmt.Errorf("found %d documents, expected exactly one", len(all))
	}
	return all[0], nil
}

// JSON returns the JSON object in text as a single document, without its top-level "x-" fields. A
// blank text yields no document.
func JSON(text []byte) ([]*Document, error) {
	text, err := payload.FromText(text) // converts to UTF-8, and checks that the text is a JSON object
	if err != nil || text == nil {
		return nil, err
	}
	d := &Document{JSON: bytes.Clone(text), lines: map[string]int{}}
	dec := jsontext.NewDecoder(bytes.NewReader(text), jsontext.AllowDuplicateNames(true))
	// line is the line number at the byte offset countedTo. fields counts the field names read so
	// far, except for "x-" fields.
	for line, countedTo, fields := 1, 0, 0; ; {
		start := int(dec.InputOffset())
		token, err := dec.ReadToken()
		if err != nil || dec.StackDepth() == 0 {
			return []*Document{d}, err
		}
		end := int(dec.InputOffset())
		line, countedTo = line+bytes.Count(text[countedTo:end], []byte("\n")), end
		kind, tokens := dec.StackIndex(dec.StackDepth())
		switch isName := kind == '{' && tokens%2 == 1; {
		case start == 0:
			d.lines[""] = line
		case !isName || dec.StackDepth() > maxLineDepth:
		case dec.StackDepth() == 1 && strings.HasPrefix(token.String(), extensionPrefix):
			_ = dec.SkipValue() // FromText has checked the syntax
			blankOut(d.JSON[start:dec.InputOffset()])
		default:
			// If only "x-" fields preceded this field, erase the comma that they left behind.
			if fields++; fields == 1 {
				blankOut(d.JSON[start : start+bytes.IndexByte(text[start:], '"')])
			}
			d.lines[strings.ReplaceAll(string(dec.StackPointer()[1:]), "/", ".")] = line
		}
	}
}

// blankOut overwrites text with spaces but keeps its line breaks, so that errors in the following
// text have the right position.
func blankOut(text []byte) {
	for i, c := range text {
		if c != '\n' && c != '\r' {
			text[i] = ' '
		}
	}
}
