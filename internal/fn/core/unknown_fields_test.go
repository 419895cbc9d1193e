package core

import (
	"testing"

	"github.com/go-json-experiment/json"
)

type item struct {
	N int `json:"n"`
}

// oldRecord is the type of an older build. The newer one also has fields named "x".
type oldRecord struct {
	Name  string          `json:"name,omitzero"`
	One   *item           `json:"one,omitzero"`
	List  []item          `json:"list,omitempty"`
	ByKey map[string]item `json:"by_key,omitempty"`
}

// rewrite returns what the older build stores after it has applied change to stored.
func rewrite(stored []byte, change func(*oldRecord)) (Outcome, error) {
	f := New[oldRecord]("old", "key")
	AddOp(f, Public, "change", "", func(_ *Call, r *oldRecord, _ struct{}) (struct{}, error) {
		change(r)
		return struct{}{}, nil
	})
	record, err := f.Decode(stored)
	if err != nil {
		return Outcome{}, err
	}
	return f.Ops["change"].Run(f, Input{Key: "k"}, record, nil)
}

func TestUnknownFieldsSurvive(t *testing.T) {
	const list = `{"list":[{"n":1,"x":"a"},{"n":2,"x":"b"}]}`
	for _, c := range []struct {
		name, stored, want string
		change             func(*oldRecord)
	}{
		{"top level", `{"x":12345678901234567890}`, `{"name":"a","x":12345678901234567890}`, func(r *oldRecord) { r.Name = "a" }},
		{"cleared field", `{"name":"a","x":1}`, `{"x":1}`, func(r *oldRecord) { r.Name = "" }},
		{"nested", `{"one":{"n":1,"x":1}}`, `{"one":{"n":2,"x":1}}`, func(r *oldRecord) { r.One.N++ }},
		{"removed object", `{"one":{"n":1,"x":1}}`, `{}`, func(r *oldRecord) { r.One = nil }},
		{"removed key", `{"by_key":{"a":{"n":1,"x":1},"b":{"n":1,"x":2}}}`, `{"by_key":{"b":{"n":1,"x":2}}}`, func(r *oldRecord) { delete(r.ByKey, "a") }},
		{"removed element", list, `{"list":[{"n":2,"x":"b"}]}`, func(r *oldRecord) { r.List = r.List[1:] }},
		{"added element", list, `{"list":[{"n":0},{"n":1,"x":"a"},{"n":2,"x":"b"}]}`, func(r *oldRecord) { r.List = append([]item{{}}, r.List...) }},
		{"changed element", list, `{"list":[{"n":1,"x":"a"},{"n":3,"x":"b"}]}`, func(r *oldRecord) { r.List[1].N++ }},
		{"swapped elements", list, `{"list":[{"n":2,"x":"b"},{"n":1,"x":"a"}]}`, func(r *oldRecord) { r.List[0], r.List[1] = r.List[1], r.List[0] }},
	} {
		if out, err := rewrite([]byte(c.stored), c.change); err != nil || string(out.Record.Value) != c.want {
			t.Errorf("%s: got %s, %v; want %s", c.name, out.Record.Value, err, c.want)
		}
	}
}

// Regardless of unknown fields, the older build must read back exactly what its handler has left.
func FuzzUnknownFieldsDoNotAlterKnownOnes(f *testing.F) {
	f.Add([]byte(`{"x":[1],"name":"","one":null,"list":[{"n":1,"x":1},{"n":1}],"by_key":{"a":{"x":1},"b":null}}`), byte(15))
	f.Add([]byte(`{"list":[],"by_key":{},"one":{}}`), byte(5))
	f.Fuzz(func(t *testing.T, stored []byte, changes byte) {
		var want []byte
		out, err := rewrite(stored, func(r *oldRecord) {
			if changes&1 != 0 {
				r.Name += "a"
			}
			if changes&2 != 0 && len(r.List) > 0 {
				r.List = r.List[1:]
			}
			if changes&4 != 0 {
				r.List, r.One = append(r.List, item{1}), &item{2}
			}
			if changes&8 != 0 {
				delete(r.ByKey, "a")
			}
			want, _ = json.Marshal(r, deterministic)
		})
		if err != nil {
			return
		}
		if got, err := decodeRecord[oldRecord](out.Record.Value); err != nil || string(got.known) != string(want) {
			t.Errorf("stored %s, which reads as %s, %v; want %s", out.Record.Value, got.known, err, want)
		}
	})
}
