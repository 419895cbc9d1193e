package document

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"muster/wire"
)

// A config is opaque JSON, which hooks read as it is stored. So in the fields where the runner wants
// text, a scalar becomes a string only if JSON cannot spell it: 1.10 stays a number, and 0755 does not.
type (
	// runnerText is such a value in a config that only has runner fields. True becomes "True".
	runnerText struct{}
	// hookText is such a value in a config that may be meant for a hook. True stays the boolean true.
	hookText struct{}

	textFields[T runnerText | hookText] struct {
		Command []T          `json:"command"`
		Env     map[string]T `json:"env"`
		Check   struct {
			Command []T `json:"command"`
		} `json:"check"`
	}
)

// Patch is the type to convert a merge patch of a config into. Unlike a config, it needs no command.
type Patch struct{ wire.Config }

// FieldType returns the type to convert a field into, given its JSON name and its Go type.
func FieldType(name string, t reflect.Type) reflect.Type {
	if name == "patch" && t == reflect.TypeFor[wire.Config]() {
		return reflect.TypeFor[Patch]()
	}
	return t
}

func isConfig(t reflect.Type) bool {
	return t == reflect.TypeFor[wire.Config]() || t == reflect.TypeFor[Patch]()
}

// configType picks the type of a config or patch from its keys and values.
func configType(t reflect.Type, pairs []*yaml.Node) reflect.Type {
	runs := t == reflect.TypeFor[Patch]()
	for pair := range slices.Chunk(pairs, 2) {
		switch pair[0].Value {
		case "command":
			runs = true
		case "env", "dir", "check", "service":
		default:
			return reflect.TypeFor[textFields[hookText]]()
		}
	}
	if runs {
		return reflect.TypeFor[textFields[runnerText]]()
	}
	return reflect.TypeFor[textFields[hookText]]()
}

func kindOf(t reflect.Type) reflect.Kind {
	if t == nil {
		return reflect.Invalid
	}
	return t.Kind()
}

// within returns the type of t's items or of its named field, without pointers, or nil if unknown.
func within(t reflect.Type, name string) (inner reflect.Type) {
	if kind := kindOf(t); kind == reflect.Map || kind == reflect.Slice {
		inner = t.Elem()
	} else if kind == reflect.Struct {
		for f := range t.Fields() {
			if own, _, _ := strings.Cut(f.Tag.Get("json"), ","); own == name {
				inner = FieldType(name, f.Type)
			}
		}
	}
	for kindOf(inner) == reflect.Pointer {
		inner = inner.Elem()
	}
	return inner
}

var (
	jsonNumber = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)
	yesNo      = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}
)

func (d *Document) scalar(n *yaml.Node, t reflect.Type) error {
	tag, literal := n.ShortTag(), strings.ToLower(n.Value)
	boolean, number := tag == "!!bool" && (literal == "true" || literal == "false"), tag == "!!int" || tag == "!!float"
	runner, hook := t == reflect.TypeFor[runnerText](), t == reflect.TypeFor[hookText]()
	switch {
	case tag == "!!null":
		literal = "null"
	case kindOf(t) == reflect.Bool && n.Style == 0 && yesNo[literal] != "":
		literal = yesNo[literal]
	case tag == "!!str" || tag == "!!timestamp" || tag == "!!merge",
		(boolean || number) && kindOf(t) == reflect.String,
		boolean && runner && literal != n.Value:
		return d.quote(n)
	case boolean:
	case number && jsonNumber.MatchString(n.Value):
		literal = n.Value
	case number && (runner || hook):
		return d.quote(n)
	default: // such as 0755, which versions of YAML read differently
		return wrong(n, "JSON has no such value: write a number in plain decimal, and a text in quotes")
	}
	d.JSON = append(d.JSON, literal...)
	return nil
}
