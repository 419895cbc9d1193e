package runtime_test

import (
	"bytes"
	"errors"
	"maps"

	"github.com/go-json-experiment/json"

	"muster/runtime/store"
)

// tally is the document type of the store tests: named counters. A change that was lost or applied
// twice shows up as a wrong count.
type tally map[string]int

var codec = store.Codec[tally]{
	New: func() tally { return tally{} },
	Decode: func(b []byte) (tally, error) {
		var d tally
		if err := json.Unmarshal(b, &d); err != nil {
			return nil, err
		}
		if d == nil {
			return nil, errors.New("null is no tally")
		}
		return d, nil
	},
	Encode: func(d tally) []byte {
		b, err := json.Marshal(d, json.Deterministic(true))
		if err != nil {
			panic(err) // encoding a map of numbers cannot fail
		}
		return bytes.TrimSpace(b)
	},
	Clone: maps.Clone[tally],
}

// add increments a counter. It is not idempotent, so applying it twice is detectable.
func add(name string) store.Change[tally] {
	return func(d tally, _ uint64) (bool, error) {
		d[name]++
		return true, nil
	}
}

// set sets a counter to n. It is a no-op if the counter is already n.
func set(name string, n int) store.Change[tally] {
	return func(d tally, _ uint64) (bool, error) {
		if have, ok := d[name]; ok && have == n {
			return false, nil
		}
		d[name] = n
		return true, nil
	}
}

// addUnless is like add, but fails with err if the counter equals n.
func addUnless(name string, n int, err error) store.Change[tally] {
	return func(d tally, _ uint64) (bool, error) {
		if d[name] == n {
			return false, err
		}
		d[name]++
		return true, nil
	}
}
