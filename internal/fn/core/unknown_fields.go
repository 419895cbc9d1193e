package core

import (
	"bytes"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// keepUnknown returns next with the fields that stored has and this build does not know, at any
// depth. known is stored without those fields, and next is what a handler has made of known.
//
// An unknown field disappears with the object that holds it. Elements of an array have no identity,
// so an element keeps its unknown fields if the handler has left it unchanged, or has changed it
// without changing the array's length.
func keepUnknown(stored, known, next jsontext.Value) jsontext.Value {
	switch kind := next.Kind(); {
	case bytes.Equal(known, next):
		return stored
	case bytes.Equal(stored, known), stored.Kind() != kind, known.Kind() != kind:
	case kind == '{':
		return mergeParts(stored, known, next, keepUnknownFields)
	case kind == '[':
		return mergeParts(stored, known, next, keepUnknownInElements)
	}
	return next
}

// mergeParts decodes three values into their parts, and encodes the last one after merge has
// modified it.
func mergeParts[Parts any](stored, known, next jsontext.Value, merge func(stored, known, next Parts)) jsontext.Value {
	var parts [3]Parts
	for i, value := range []jsontext.Value{stored, known, next} {
		if json.Unmarshal(value, &parts[i]) != nil {
			return next // unreachable: all three have been decoded or encoded before
		}
	}
	merge(parts[0], parts[1], parts[2])
	merged, err := json.Marshal(parts[2], deterministic)
	if err != nil {
		return next
	}
	return merged
}

func keepUnknownFields(stored, known, next map[string]jsontext.Value) {
	for name, value := range stored {
		switch {
		case known[name] == nil && next[name] == nil:
			next[name] = value
		case known[name] != nil && next[name] != nil:
			next[name] = keepUnknown(value, known[name], next[name])
		}
	}
}

func keepUnknownInElements(stored, known, next []jsontext.Value) {
	if len(stored) != len(known) {
		return
	}
	positions := map[string][]int{}
	for i, element := range known {
		positions[string(element)] = append(positions[string(element)], i)
	}
	used, matched := make([]bool, len(known)), make([]bool, len(next))
	for i, element := range next {
		if at := positions[string(element)]; len(at) > 0 {
			positions[string(element)] = at[1:]
			next[i], used[at[0]], matched[i] = stored[at[0]], true, true
		}
	}
	for i := range next {
		if len(next) == len(known) && !matched[i] && !used[i] {
			next[i] = keepUnknown(stored[i], known[i], next[i])
		}
	}
}
