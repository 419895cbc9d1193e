package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"go.yaml.in/yaml/v4"

	"muster/runtime/payload"
)

// IsYAML tells by a file's name.
func IsYAML(file string) bool {
	end := strings.ToLower(filepath.Ext(file))
	return end == ".yaml" || end == ".yml"
}

// JSON is the one document of a YAML text as JSON.
func JSON(text []byte) ([]byte, error) {
	all, err := documents(text)
	if err != nil {
		return nil, err
	}
	if len(all) != 1 {
		return nil, fmt.Errorf("it has %d documents, and must have one", len(all))
	}
	return all[0].json, nil
}

// document is one of a file, as JSON. Members keep their order and numbers their digits, since a config that differs in a byte is another one.
type document struct {
	json  []byte
	lines map[string]int // of members, by their paths with dots; "" is the document
	steps int            // that were taken to write it: aliases can make a short text endless
}

// documents reads those of a YAML text that are not empty.
func documents(text []byte) (all []*document, err error) {
	for from := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var root yaml.Node
		if err := from.Decode(&root); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return all, err
		}
		if len(root.Content) == 0 || root.Content[0].ShortTag() == "!!null" {
			continue
		}
		d := &document{lines: map[string]int{"": root.Content[0].Line}}
		if err := d.write(root.Content[0], "", 0); err != nil {
			return all, err
		}
		all = append(all, d)
	}
}

const (
	deepest = 100 // far more than people write
	placed  = 3   // how deep the lines of members are kept: agents.web.state
)

func wrong(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...))
}

// enter counts a step, and follows an alias.
func (d *document) enter(n *yaml.Node, depth int) (*yaml.Node, error) {
	if d.steps++; d.steps > 2*payload.Max || len(d.json) > payload.Max || depth > deepest {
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

func (d *document) write(n *yaml.Node, path string, depth int) error {
	n, err := d.enter(n, depth)
	if err != nil {
		return err
	}
	if n.Kind == yaml.ScalarNode {
		return d.scalar(n)
	}
	brackets, content, step := "[]", n.Content, 1
	if n.Kind == yaml.MappingNode {
		brackets, step = "{}", 2
		if content, err = d.pairs(n, depth); err != nil {
			return err
		}
	}
	d.json = append(d.json, brackets[0])
	for i := 0; i < len(content); i += step {
		if i > 0 {
			d.json = append(d.json, ',')
		}
		inner := path
		if key := content[i]; n.Kind == yaml.MappingNode {
			if depth < placed {
				inner = strings.TrimPrefix(path+"."+key.Value, ".")
				d.lines[inner] = key.Line
			}
			if err := d.quote(key); err != nil {
				return err
			}
			d.json = append(d.json, ':')
		}
		if err := d.write(content[i+step-1], inner, depth+1); err != nil {
			return err
		}
	}
	d.json = append(d.json, brackets[1])
	return nil
}

// pairs are the keys and values of a mapping in turn, with what << merges into it.
func (d *document) pairs(n *yaml.Node, depth int) (all []*yaml.Node, err error) {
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

var jsonNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)

func (d *document) scalar(n *yaml.Node) error {
	switch tag, lower := n.ShortTag(), strings.ToLower(n.Value); {
	case tag == "!!str" || tag == "!!timestamp" || tag == "!!merge":
		return d.quote(n)
	case tag == "!!null":
		d.json = append(d.json, "null"...)
	case tag == "!!bool" && (lower == "true" || lower == "false"):
		d.json = append(d.json, lower...)
	case (tag == "!!int" || tag == "!!float") && jsonNumber.MatchString(n.Value):
		d.json = append(d.json, n.Value...)
	default: // as 0755, which versions of YAML read differently
		return wrong(n, "JSON has no such value: write a number in plain decimal, and a text in quotes")
	}
	return nil
}

func (d *document) quote(n *yaml.Node) (err error) {
	if d.json, err = jsontext.AppendQuote(d.json, n.Value); err != nil {
		return wrong(n, "a text is not valid UTF-8")
	}
	return nil
}
