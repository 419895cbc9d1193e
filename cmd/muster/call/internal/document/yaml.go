package document

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"go.yaml.in/yaml/v4"

	"muster/runtime/payload"
)

// YAML converts each non-empty YAML document in text to JSON. into is the Go type that will decode
// the JSON, or nil if that is unknown; it determines whether an unquoted scalar such as 8080
// becomes a string. On an error, YAML also returns the documents before the faulty one.
func YAML(text []byte, into reflect.Type) (docs []*Document, err error) {
	if text, err = payload.UTF8(text); err != nil {
		return nil, err
	}
	for p := newParser(string(text)); ; {
		root, err := p.next()
		if errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return docs, explainSyntaxError(text, err)
		}
		if len(root.Content) == 0 || root.Content[0].ShortTag() == "!!null" {
			continue
		}
		d := &Document{lines: map[string]int{"": root.Content[0].Line}}
		if err := d.write(root.Content[0], into, "", 0); err != nil {
			return docs, err
		}
		docs = append(docs, d)
	}
}

// maxDepth limits nesting, and so stops recursive aliases. Real documents are far shallower.
const maxDepth = 100

// errorAt returns an error that starts with the line number of n.
func errorAt(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...))
}

// visit must be called for each node before it is converted. It enforces the limits on output size,
// depth and the number of nodes visited (d.steps; aliases can make a small document expand to many
// nodes), rejects custom tags, and returns n or, if n is an alias, the node that n refers to.
func (d *Document) visit(n *yaml.Node, depth int) (*yaml.Node, error) {
	if d.steps++; d.steps > 2*payload.Max || len(d.JSON) > payload.Max || depth > maxDepth {
		return nil, errorAt(n, "the document is larger than %d bytes or deeper than %d levels", payload.Max, maxDepth)
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if tag := n.ShortTag(); !strings.HasPrefix(tag, "!!") {
		return nil, errorAt(n, "unsupported YAML tag %s", tag)
	}
	return n, nil
}

// write appends n to d.JSON, and records the source line of each field, down to maxLineDepth
// levels, in d.lines for later error messages. t is the Go type that will decode n, or nil. path is
// the dotted path of n.
func (d *Document) write(n *yaml.Node, t reflect.Type, path string, depth int) error {
	n, err := d.visit(n, depth)
	if err != nil {
		return err
	}
	if n.Kind == yaml.ScalarNode {
		return d.writeScalar(n, t)
	}
	brackets, content, step := "[]", n.Content, 1
	if n.Kind == yaml.MappingNode {
		brackets, step = "{}", 2
		if content, err = d.mappingPairs(n, depth); err != nil {
			return err
		}
		if isConfig(t) { // an agent's free-form config has no Go struct, so infer a type from its keys
			t = configType(t, content)
		} else if depth == 0 && kindOf(t) == reflect.Struct {
			content = withoutExtensions(content)
		}
	}
	d.JSON = append(d.JSON, brackets[0])
	for i := 0; i < len(content); i += step {
		if i > 0 {
			d.JSON = append(d.JSON, ',')
		}
		childPath := path
		if key := content[i]; n.Kind == yaml.MappingNode {
			if depth < maxLineDepth {
				childPath = strings.TrimPrefix(path+"."+key.Value, ".")
				d.lines[childPath] = key.Line
			}
			if err := d.writeString(key); err != nil {
				return err
			}
			d.JSON = append(d.JSON, ':')
		}
		if err := d.write(content[i+step-1], childType(t, content[i].Value), childPath, depth+1); err != nil {
			return err
		}
	}
	d.JSON = append(d.JSON, brackets[1])
	return nil
}

// mappingPairs returns the keys and values of mapping n, alternating, with merge keys (<<)
// expanded. The mapping's own keys override merged ones, and earlier merged mappings override later
// ones.
func (d *Document) mappingPairs(n *yaml.Node, depth int) (pairs []*yaml.Node, err error) {
	seen := map[string]bool{}
	for i := 0; i < len(n.Content); i += 2 {
		key := n.Content[i]
		if key.Kind != yaml.ScalarNode {
			return nil, errorAt(key, "a field name must be a string")
		}
		if seen[key.Value] {
			return nil, errorAt(key, "field %s appears twice", payload.Printable(key.Value))
		}
		seen[key.Value] = true
		d.steps++
	}
	for i := 0; i < len(n.Content); i += 2 {
		key, sources := n.Content[i], n.Content[i+1:i+2]
		if key.ShortTag() != "!!merge" {
			pairs = append(pairs, key, sources[0])
			continue
		}
		if sources[0].Kind == yaml.SequenceNode {
			sources = sources[0].Content
		}
		for _, source := range sources {
			if source, err = d.visit(source, depth); err != nil {
				return nil, err
			}
			if source.Kind != yaml.MappingNode {
				return nil, errorAt(key, "<< requires a mapping or a list of mappings")
			}
			merged, err := d.mappingPairs(source, depth+1)
			if err != nil {
				return nil, err
			}
			for j := 0; j < len(merged); j += 2 {
				if !seen[merged[j].Value] {
					seen[merged[j].Value], pairs = true, append(pairs, merged[j], merged[j+1])
				}
			}
		}
	}
	return pairs, nil
}

// withoutExtensions returns pairs, which alternates keys and values, without the fields whose names
// start with "x-". Users add such fields only to define YAML anchors in them.
func withoutExtensions(pairs []*yaml.Node) (kept []*yaml.Node) {
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.HasPrefix(pair[0].Value, extensionPrefix) {
			kept = append(kept, pair...)
		}
	}
	return kept
}

// writeString appends scalar n to d.JSON as a JSON string.
func (d *Document) writeString(n *yaml.Node) (err error) {
	if err := checkPlain(n); err != nil {
		return err
	}
	if d.JSON, err = jsontext.AppendQuote(d.JSON, n.Value); err != nil {
		return errorAt(n, "a string is not valid UTF-8")
	}
	return nil
}
