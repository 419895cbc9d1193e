package core

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/exact"
)

// This file decodes stored records, and upgrades those of earlier versions.

// Record is a stored record in this build's version. It is immutable, and the zero value is a record
// that does not exist.
type Record struct {
	Value []byte // as stored, but upgraded, and without its version
	// known is Value after decoding and encoding it with this build's type. It lacks the fields that
	// only another build of the function has.
	known []byte
	// oldVersion is that of a guest's record which has yet to be upgraded by [Function.Current], or 0.
	oldVersion int
}

// IsOld reports whether [Function.Current] has to run the guest.
func (r Record) IsOld() bool { return r.oldVersion != 0 }

// versionField holds the version of a stored record. A record without it has version 1.
const versionField = "_muster_version"

// upgrade converts a record to the next version.
type upgrade struct {
	from, to reflect.Type
	apply    func(value []byte) ([]byte, error)
}

// AddUpgrade adds the conversion of records to the given version from the one before.
func AddUpgrade[Old, New any](f *Function, version int, convert func(Old) New) {
	what := "upgrade to version " + strconv.Itoa(version)
	f.check(what, errors.Join(checkType[Old](), checkType[New]()))
	if _, exists := f.upgrades[version]; exists || version < 2 {
		f.check(what, errors.New("give each upgrade its own version, beginning with 2"))
	}
	f.upgrades[version] = upgrade{reflect.TypeFor[Old](), reflect.TypeFor[New](), func(value []byte) ([]byte, error) {
		var old Old
		if err := exact.Unmarshal(value, &old); err != nil {
			return nil, err
		}
		return encodeValue("the upgraded record", new(convert(old)))
	}}
}

// Version returns the version of the records that f writes.
func (f *Function) Version() int {
	version := 1
	if f.guest != nil {
		return max(f.guest.description.Version, version)
	}
	for v := range f.upgrades {
		version = max(version, v)
	}
	return version
}

// checkUpgrades returns an error unless the upgrades form a chain that ends in the record's type.
func (f *Function) checkUpgrades() error {
	want, version := f.Record, f.Version()
	for _, v := range slices.Backward(slices.Sorted(maps.Keys(f.upgrades))) {
		if v != version {
			return fmt.Errorf("the upgrade to version %d is missing", version)
		} else if got := f.upgrades[v].to; got != want {
			return fmt.Errorf("upgrade to version %d: it must return %v, not %v", v, want, got)
		}
		want, version = f.upgrades[v].from, v-1
	}
	return nil
}

// DecodeError says why a JSON object is no record of this build, without quoting its values. It
// continues a sentence about the record.
type DecodeError struct {
	Problem string
	IsNewer bool // a later build has written the record
}

func (e *DecodeError) Error() string { return e.Problem }

// Decode returns the record that a stored value holds. If the value is a JSON object, the error is a
// [*DecodeError].
func (f *Function) Decode(stored []byte) (Record, error) {
	if !bytes.HasPrefix(bytes.TrimSpace(stored), []byte("{")) {
		return Record{}, errors.New("not a JSON object")
	}
	version, value, err := cutVersion(stored)
	current := f.Version()
	if err == nil && version > current {
		return Record{}, &DecodeError{fmt.Sprintf("has version %d, and this build has version %d; run a build with that upgrade", version, current), true}
	}
	if err == nil && version < current && f.guest != nil {
		return Record{Value: value, oldVersion: max(version, 1)}, nil
	}
	for ; err == nil && version < current; version++ {
		step, exists := f.upgrades[version+1]
		if !exists {
			return Record{}, &DecodeError{Problem: fmt.Sprintf("has version %d; add fn.Upgrade to version %d", version, version+1)}
		}
		value, err = step.apply(value)
	}
	var record Record
	if err == nil {
		record, err = f.decode(value)
	}
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		return Record{}, &DecodeError{Problem: fmt.Sprintf("has a value in field %s that is no %v; if the field's type has changed, add fn.Upgrade", fieldPath(f.Record, e.JSONPointer), e.GoType)}
	}
	return record, err
}

// fieldPath returns a field's dotted path within t. It has "*" for indexes and the keys of maps, which
// are data, and differ between records.
func fieldPath(t reflect.Type, pointer jsontext.Pointer) string {
	var path []string
	for name := range pointer.Tokens() {
		for t != nil && t.Kind() == reflect.Pointer {
			t = t.Elem()
		}
		switch {
		case t == nil:
		case t.Kind() == reflect.Map, t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
			name, t = "*", t.Elem()
		default:
			t = fieldType(t, name)
		}
		path = append(path, name)
	}
	return strings.Join(path, ".")
}

// fieldType returns the type of t's field with the given JSON name, or nil.
func fieldType(t reflect.Type, name string) reflect.Type {
	if t.Kind() == reflect.Struct {
		for _, field := range reflect.VisibleFields(t) {
			if tag, _, _ := strings.Cut(field.Tag.Get("json"), ","); tag == name {
				return field.Type
			}
		}
	}
	return nil
}

// hasVersion reports whether a JSON object has the version's field.
func hasVersion(value []byte) bool {
	var fields map[string]jsontext.Value
	return bytes.Contains(value, []byte(versionField)) && json.Unmarshal(value, &fields) == nil && fields[versionField] != nil
}

// cutVersion separates a stored value from its version.
func cutVersion(stored []byte) (version int, value []byte, err error) {
	if !bytes.Contains(stored, []byte(versionField)) {
		return 1, stored, nil
	}
	var parts struct {
		Version int            `json:"_muster_version"`
		Rest    jsontext.Value `json:",embed"`
	}
	parts.Version, parts.Rest = 1, jsontext.Value("{}")
	err = json.Unmarshal(stored, &parts)
	return parts.Version, parts.Rest, err
}

// Encode returns the value under which a record is stored.
func (f *Function) Encode(r Record) []byte {
	return WithVersion(r.Value, cmp.Or(r.oldVersion, f.Version()))
}

// WithVersion returns value, a JSON object, as a stored record of the given version.
func WithVersion(value []byte, version int) []byte {
	if version == 1 || value == nil {
		return value
	}
	stored, fields := fmt.Appendf(nil, "{%q:%d", versionField, version), bytes.TrimSpace(bytes.TrimSpace(value)[1:])
	if fields[0] != '}' {
		stored = append(stored, ',')
	}
	return append(stored, fields...)
}

func decodeRecord[R any](value []byte) (Record, error) {
	var r R
	if err := exact.Unmarshal(value, &r); err != nil {
		return Record{}, err
	}
	known, err := json.Marshal(&r, deterministic)
	if bytes.Equal(known, value) {
		known = value
	}
	return Record{Value: value, known: known}, err
}
