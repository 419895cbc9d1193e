package document

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file decides which JSON type each YAML scalar gets when YAML is converted to JSON. The
// decision depends on the target type, the Go type into which the JSON will be decoded.
//
// An agent's config needs special rules. It is free-form JSON that is read either by the runner or
// by a hook. The runner expects text in command, env and check.command, and accepts a JSON number or
// boolean as its literal text. A hook may expect real numbers and booleans there. A YAML number in
// those fields therefore becomes a string only if it is not a valid JSON number: 1.10 stays a
// number, and 0755 becomes "0755".

type (
	// runnerEnv is the target type of a variable's value in a config for the runner. The YAML boolean
	// true stays a boolean, but True becomes the string "True".
	runnerEnv struct {
		Secret string `json:"secret"`
	}
	// runnerArg is like runnerEnv, for an item of a command. There ~ and null are text too.
	runnerArg struct{}
	// hookText replaces both if the config may be for a hook. Both true and True become the boolean
	// true.
	hookText struct{}

	// runnerConfig is the target type of a config for the runner. It lists the fields that hold text.
	runnerConfig struct {
		Command []runnerArg          `json:"command"`
		Env     map[string]runnerEnv `json:"env"`
		Check   struct {
			Command []runnerArg `json:"command"`
		} `json:"check"`
		Files map[string]struct {
			From   string `json:"from"`
			Text   string `json:"text"`
			Secret string `json:"secret"`
		} `json:"files"`
		Service struct {
			Name string `json:"name"`
		} `json:"service"`
	}
	// hookConfig is the target type of any other config.
	hookConfig struct {
		Command []hookText          `json:"command"`
		Env     map[string]hookText `json:"env"`
		Check   struct {
			Command []hookText `json:"command"`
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
		name, tag := pair[0].Value, pair[1].ShortTag()
		if !agentconfig.IsKnownField(name, tag == "!!map" || tag == "!!null") {
			return reflect.TypeFor[hookConfig]()
		}
		forRunner = forRunner || name == "command"
	}
	if forRunner {
		return reflect.TypeFor[runnerConfig]()
	}
	return reflect.TypeFor[hookConfig]()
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
	isArg := t == reflect.TypeFor[runnerArg]()
	forRunner, forHook := isArg || t == reflect.TypeFor[runnerEnv](), t == reflect.TypeFor[hookText]()
	switch {
	case tag == "!!null" && isArg && n.Value != "":
		return d.writeString(n)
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
