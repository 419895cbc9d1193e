package document

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"go.yaml.in/yaml/v4"

	"muster/runtime/payload"
)

// version12 is a directive that the parser refuses, although it reads scalars as YAML 1.2 does.
var version12 = regexp.MustCompile(`(?m)^%YAML 1\.2\b`)

// YAML converts the non-empty documents of a text for a Go type, which may be nil. With an error
// it returns the documents before it.
func YAML(text []byte, into reflect.Type) (all []*Document, err error) {
	if text, err = payload.UTF8(text); err != nil {
		return nil, err
	}
	if bytes.Contains(text, []byte("%YAML")) {
		text = version12.ReplaceAll(text, []byte("%YAML 1.1"))
	}
	for from := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var root yaml.Node
		if err := from.Decode(&root); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return all, explain(text, err)
		}
		if len(root.Content) == 0 || root.Content[0].ShortTag() == "!!null" {
			continue
		}
		d := &Document{lines: map[string]int{"": root.Content[0].Line}}
		if err := d.write(root.Content[0], into, "", 0); err != nil {
			return all, err
		}
		all = append(all, d)
	}
}

const deepest = 100 // far more than people write

func wrong(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...))
}

// enter counts a step, and follows an alias.
func (d *Document) enter(n *yaml.Node, depth int) (*yaml.Node, error) {
	if d.steps++; d.steps > 2*payload.Max || len(d.JSON) > payload.Max || depth > deepest {
		return nil, wrong(n, "the document is larger than %d bytes or deeper than %d levels", payload.Max, deepest)
	}
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if tag := n.ShortTag(); !strings.HasPrefix(tag, "!!") {
		return nil, wrong(n, "the tag %s means nothing here", tag)
	}
	return n, nil
}

func (d *Document) write(n *yaml.Node, t reflect.Type, path string, depth int) error {
	n, err := d.enter(n, depth)
	if err != nil {
		return err
	}
	if n.Kind == yaml.ScalarNode {
		return d.scalar(n, t)
	}
	brackets, content, step := "[]", n.Content, 1
	if n.Kind == yaml.MappingNode {
		brackets, step = "{}", 2
		if content, err = d.pairs(n, depth); err != nil {
			return err
		}
		if isConfig(t) {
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
		inner := path
		if key := content[i]; n.Kind == yaml.MappingNode {
			if depth < lineDepth {
				inner = strings.TrimPrefix(path+"."+key.Value, ".")
				d.lines[inner] = key.Line
			}
			if err := d.quote(key); err != nil {
				return err
			}
			d.JSON = append(d.JSON, ':')
		}
		if err := d.write(content[i+step-1], within(t, content[i].Value), inner, depth+1); err != nil {
			return err
		}
	}
	d.JSON = append(d.JSON, brackets[1])
	return nil
}

// pairs are the keys and values of a mapping in turn, with what << merges into it.
func (d *Document) pairs(n *yaml.Node, depth int) (all []*yaml.Node, err error) {
	there := map[string]bool{}
	for i := 0; i < len(n.Content); i += 2 {
		key := n.Content[i]
		if key.Kind != yaml.ScalarNode {
			return nil, wrong(key, "the name of a member must be a text")
		}
		if there[key.Value] {
			return nil, wrong(key, "member %s is there twice", payload.Printable(key.Value))
		}
		there[key.Value] = true
		d.steps++
	}
	for i := 0; i < len(n.Content); i += 2 {
		key, sources := n.Content[i], n.Content[i+1:i+2]
		if key.ShortTag() != "!!merge" {
			all = append(all, key, sources[0])
			continue
		}
		if sources[0].Kind == yaml.SequenceNode {
			sources = sources[0].Content
		}
		for _, source := range sources {
			if source, err = d.enter(source, depth); err != nil {
				return nil, err
			}
			if source.Kind != yaml.MappingNode {
				return nil, wrong(key, "<< takes a mapping, or a list of them")
			}
			merged, err := d.pairs(source, depth+1)
			if err != nil {
				return nil, err
			}
			for j := 0; j < len(merged); j += 2 {
				if !there[merged[j].Value] {
					there[merged[j].Value], all = true, append(all, merged[j], merged[j+1])
				}
			}
		}
	}
	return all, nil
}

func withoutExtensions(pairs []*yaml.Node) (kept []*yaml.Node) {
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.HasPrefix(pair[0].Value, extension) {
			kept = append(kept, pair...)
		}
	}
	return kept
}

func (d *Document) quote(n *yaml.Node) (err error) {
	if err := checkPlain(n); err != nil {
		return err
	}
	if d.JSON, err = jsontext.AppendQuote(d.JSON, n.Value); err != nil {
		return wrong(n, "a text is not valid UTF-8")
	}
	return nil
}
