// Package document converts YAML and JSON files to request JSON, and remembers the line of each
// field. Start with [YAML] or [JSON].
//
// Conversion follows the Go type that will decode the result: where that has a string, an unquoted
// number or boolean is the text that was typed. Fields keep their order and numbers their digits.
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

// Document is one document of a file.
type Document struct {
	JSON []byte

	lines map[string]int // by dotted path; "" is the document itself
	steps int            // work done so far: aliases can make a short text endless
}

const (
	// extension begins the top-level fields that are ignored. As in Compose files, they hold anchors.
	extension = "x-"
	// lineDepth is how many levels have their lines recorded: agents.web.config.check.timeout.
	lineDepth = 5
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
	end := strings.ToLower(filepath.Ext(file))
	return end == ".yaml" || end == ".yml"
}

// Single converts a YAML text that must hold exactly one document.
func Single(text []byte, into reflect.Type) (*Document, error) {
	all, err := YAML(text, into)
	if err != nil {
		return nil, err
	}
	if len(all) != 1 {
		return nil, fmt.Errorf("it has %d documents, and must have one", len(all))
	}
	return all[0], nil
}

// JSON reads the object in a JSON text. An empty text has no document.
func JSON(text []byte) ([]*Document, error) {
	text, err := payload.FromText(text)
	if err != nil || text == nil {
		return nil, err
	}
	d := &Document{JSON: bytes.Clone(text), lines: map[string]int{}}
	in := jsontext.NewDecoder(bytes.NewReader(text), jsontext.AllowDuplicateNames(true))
	for line, counted, fields := 1, 0, 0; ; {
		start := int(in.InputOffset())
		token, err := in.ReadToken()
		if err != nil || in.StackDepth() == 0 {
			return []*Document{d}, err
		}
		end := int(in.InputOffset())
		line, counted = line+bytes.Count(text[counted:end], []byte("\n")), end
		kind, tokens := in.StackIndex(in.StackDepth())
		switch isName := kind == '{' && tokens%2 == 1; {
		case start == 0:
			d.lines[""] = line
		case !isName || in.StackDepth() > lineDepth:
		case in.StackDepth() == 1 && strings.HasPrefix(token.String(), extension):
			_ = in.SkipValue() // FromText has checked the syntax
			blankOut(d.JSON[start:in.InputOffset()])
		default:
			if fields++; fields == 1 { // remove the comma after leading extensions
				blankOut(d.JSON[start : start+bytes.IndexByte(text[start:], '"')])
			}
			d.lines[strings.ReplaceAll(string(in.StackPointer()[1:]), "/", ".")] = line
		}
	}
}

// blankOut erases text without moving what follows, so that later errors have the right line.
func blankOut(text []byte) {
	for i, c := range text {
		if c != '\n' && c != '\r' {
			text[i] = ' '
		}
	}
}
