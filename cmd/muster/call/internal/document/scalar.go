package document

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"muster/wire"
)

// This file decides which JSON type each YAML scalar gets when YAML is converted to JSON. The
// decision depends on the target type, the Go type into which the JSON will be decoded.
//
// The config of an agent (a workload) needs special rules. It is free-form JSON that is read either
// by Muster's built-in process runner or by a hook, which is a user's script. The runner expects
// text in command, env and check.command, and accepts a JSON number or boolean as its literal text.
// A hook may expect real numbers and booleans there. A YAML number in those fields therefore becomes
// a string only if it is not a valid JSON number: 1.10 stays a number, and 0755 becomes "0755".

type (
	// runnerText is the target type of the scalars in those fields if the config is for the runner.
	// The YAML boolean true stays a boolean, but True becomes the string "True".
	runnerText struct{}
	// hookText replaces runnerText if the config may be for a hook. Both true and True become the
	// boolean true.
	hookText struct{}

	// textFields is the target type of a config. It lists the fields where the runner expects text.
	textFields[T runnerText | hookText] struct {
		Command []T          `json:"command"`
		Env     map[string]T `json:"env"`
		Check   struct {
			Command []T `json:"command"`
		} `json:"check"`
	}
)

// Patch is the target type for a JSON Merge Patch of a config. Unlike a whole config, a patch
// counts as meant for the runner even if it has no "command" field.
type Patch struct{ wire.Config }

// FieldType returns the target type for converting a field, given its JSON name and its Go type.
// That is [Patch] for a config field named "patch", and otherwise t.
func FieldType(name string, t reflect.Type) reflect.Type {
	if name == "patch" && t == reflect.TypeFor[wire.Config]() {
		return reflect.TypeFor[Patch]()
	}
	return t
}

func isConfig(t reflect.Type) bool {
	return t == reflect.TypeFor[wire.Config]() || t == reflect.TypeFor[Patch]()
}

// configType returns the target type for a config or patch, given its alternating keys and values.
// The config is for the runner if it has only the runner's fields, and is a patch or has a command.
func configType(t reflect.Type, pairs []*yaml.Node) reflect.Type {
	forRunner := t == reflect.TypeFor[Patch]()
	for pair := range slices.Chunk(pairs, 2) {
		switch pair[0].Value {
		case "command":
			forRunner = true
		case "env", "dir", "check", "service": // the runner's other fields
		default:
			return reflect.TypeFor[textFields[hookText]]()
		}
	}
	if forRunner {
		return reflect.TypeFor[textFields[runnerText]]()
	}
	return reflect.TypeFor[textFields[hookText]]()
}

// kindOf is like t.Kind, but accepts a nil t.
func kindOf(t reflect.Type) reflect.Kind {
	if t == nil {
		return reflect.Invalid
	}
	return t.Kind()
}

// childType returns the element type of a map or slice type t, or the type of the JSON field name
// if t is a struct. The result has its pointers removed, and is nil if there is no such type.
func childType(t reflect.Type, name string) (inner reflect.Type) {
	if kind := kindOf(t); kind == reflect.Map || kind == reflect.Slice {
		inner = t.Elem()
	} else if kind == reflect.Struct {
		for f := range t.Fields() {
			if jsonName, _, _ := strings.Cut(f.Tag.Get("json"), ","); jsonName == name {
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
	jsonNumber  = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$`)
	yaml11Bools = map[string]string{"yes": "true", "on": "true", "no": "false", "off": "false"}
)

// writeScalar appends scalar n to d.JSON. t is the target type, or nil if that is unknown.
func (d *Document) writeScalar(n *yaml.Node, t reflect.Type) error {
	tag, literal := n.ShortTag(), strings.ToLower(n.Value)
	isBool, isNumber := tag == "!!bool" && (literal == "true" || literal == "false"), tag == "!!int" || tag == "!!float"
	forRunner, forHook := t == reflect.TypeFor[runnerText](), t == reflect.TypeFor[hookText]()
	switch {
	case tag == "!!null":
		literal = "null"
	case kindOf(t) == reflect.Bool && n.Style == 0 && yaml11Bools[literal] != "": // unquoted yes, no, on or off
		literal = yaml11Bools[literal]
	case tag == "!!str" || tag == "!!timestamp" || tag == "!!merge",
		(isBool || isNumber) && kindOf(t) == reflect.String,
		isBool && forRunner && literal != n.Value:
		return d.writeString(n)
	case isBool:
	case isNumber && jsonNumber.MatchString(n.Value):
		literal = n.Value
	case isNumber && (forRunner || forHook):
		return d.writeString(n)
	default: // for example 0755, which is octal in YAML 1.1 and decimal in YAML 1.2
		return errorAt(n, "this value has no JSON equivalent: write numbers in plain decimal, and put text in quotes")
	}
	d.JSON = append(d.JSON, literal...)
	return nil
}
