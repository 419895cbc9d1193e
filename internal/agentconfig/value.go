package agentconfig

import (
	"cmp"
	"errors"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// This file compares and patches configs as plain JSON objects, without interpreting their fields.
// The empty string stands for an absent config, and is equivalent to [wire.NoConfig], which is {}.

var errNotObject = errors.New("config is not a valid JSON object")

// object is a JSON object with undecoded values.
type object map[string]jsontext.Value

func decode(c wire.Config) (object, error) {
	var fields object
	if json.Unmarshal([]byte(cmp.Or(c, wire.NoConfig)), &fields) != nil || fields == nil {
		return nil, errNotObject
	}
	return fields, nil
}

// Canonical returns c with sorted keys, no whitespace and minimal escapes. Numbers keep their
// spelling, because 1.10 and 1.1 differ when used as the value of an environment variable. Invalid
// JSON is returned unchanged.
func Canonical(c wire.Config) wire.Config {
	value := jsontext.Value(cmp.Or(c, wire.NoConfig))
	if value.Canonicalize(jsontext.CanonicalizeRawInts(false), jsontext.CanonicalizeRawFloats(false)) != nil {
		return c
	}
	return wire.Config(value)
}

// Equal reports whether two configs are the same JSON value. An absent config equals {}.
func Equal(a, b wire.Config) bool { return a == b || Canonical(a) == Canonical(b) }

// Patch applies a JSON Merge Patch (RFC 7396) to c. If the patch changes nothing, Patch returns c
// byte for byte, so that the config's hash stays the same. If the patch removes every field, the
// result is [wire.NoConfig].
func Patch(c, patch wire.Config) (wire.Config, error) {
	target, err := decode(c)
	if err != nil {
		return c, err
	}
	merged, err := merge(target, jsontext.Value(patch))
	if err != nil || Equal(c, wire.Config(merged)) {
		return c, err
	}
	return wire.Config(merged), nil
}

// merge applies patch to target recursively, modifying target, and returns the encoded result.
func merge(target object, patch jsontext.Value) (jsontext.Value, error) {
	changes, err := decode(wire.Config(patch))
	if err != nil {
		return nil, errors.New("patch is not a valid JSON object")
	}
	for name, change := range changes {
		if change.Kind() == '{' {
			nested, err := decode(wire.Config(target[name]))
			if err != nil { // the patch replaces a value that is not an object
				nested = object{}
			}
			if change, err = merge(nested, change); err != nil {
				return nil, err
			}
		}
		target[name] = change
		if change.Kind() == 'n' { // null deletes the field
			delete(target, name)
		}
	}
	return json.Marshal(target, json.Deterministic(true), jsontext.PreserveRawStrings(true))
}
