// Package rawjson reads JSON objects without decoding their values, so that a writer can preserve them
// byte for byte.
package rawjson

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"github.com/go-json-experiment/json/jsontext"
)

// reader is pooled, because a declaration needs one for each of its agents.
type reader struct {
	input   bytes.Buffer
	decoder jsontext.Decoder
}

var readers = sync.Pool{New: func() any { return new(reader) }}

// EachMember calls f for each field of a JSON object. It passes the decoded name, and the encoded
// name (quoted) and value (raw) as subslices of object. Duplicate names are allowed at any depth:
// they do not matter in fields that the caller ignores, and the caller can detect them itself in
// the fields that it reads.
func EachMember(object []byte, f func(name string, quoted, raw jsontext.Value) error) error {
	r := readers.Get().(*reader)
	defer readers.Put(r)
	r.input = *bytes.NewBuffer(object)
	dec := &r.decoder
	dec.Reset(&r.input, jsontext.AllowDuplicateNames(true))
	if dec.PeekKind() != '{' {
		return errors.New("not a JSON object")
	}
	if _, err := dec.ReadToken(); err != nil {
		return fmt.Errorf("read object: %w", err)
	}
	for dec.PeekKind() == '"' {
		quoted, err := dec.ReadValue()
		if err != nil {
			return fmt.Errorf("read field: %w", err)
		}
		end := int(dec.InputOffset())
		quoted = object[end-len(quoted) : end]
		name := quoted[1 : len(quoted)-1]
		if bytes.IndexByte(name, '\\') >= 0 {
			if name, err = jsontext.AppendUnquote(nil, quoted); err != nil {
				return fmt.Errorf("read field name: %w", err)
			}
		}
		raw, err := dec.ReadValue()
		if err != nil {
			return fmt.Errorf("read field value: %w", err)
		}
		end = int(dec.InputOffset())
		if err := f(string(name), quoted, object[end-len(raw):end]); err != nil {
			return err
		}
	}
	if _, err := dec.ReadToken(); err != nil {
		return fmt.Errorf("read object: %w", err)
	}
	if rest := bytes.TrimLeft(object[dec.InputOffset():], " \t\r\n"); len(rest) > 0 {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}

// Offset returns the index at which part begins in whole. part must be a subslice of whole whose
// capacity was not reduced, such as an argument of the callback of [EachMember].
func Offset(whole, part []byte) int { return cap(whole) - cap(part) }
