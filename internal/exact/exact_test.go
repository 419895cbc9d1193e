package exact

import (
	stdjson "encoding/json"
	"math/big"
	"reflect"
	"testing"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

var numbers = []struct {
	text           string
	inAny          any
	fits32, fits64 bool
}{
	{"0", 0.0, true, true},
	{"-0.0e5", 0.0, true, true},
	{"1.50", 1.5, true, true},
	{"0.1", 0.1, true, true},
	{"1e22", 1e22, true, true},
	{"16777217", 16777217.0, false, true},
	{"1e-50", 1e-50, false, true},
	{"0.30000000000000004", 0.30000000000000004, false, true},
	{"9007199254740992", 9007199254740992.0, true, true},
	{"1234567890123456800", 1234567890123456800.0, false, true}, // how a release stored the next one
	{"1234567890123456789", Number("1234567890123456789"), false, false},
	{"1234567890123456770", Number("1234567890123456770"), false, false},
	{"-9007199254740993", Number("-9007199254740993"), false, false},
	{"1152921504606846976", Number("1152921504606846976"), true, true}, // 2^60, whose shortest form differs
	{"0.10000000000000001", Number("0.10000000000000001"), false, true},
	{"3.14159265358979323846", Number("3.14159265358979323846"), false, false},
	{"1e400", Number("1e400"), false, false},
	{"1E-400", Number("1E-400"), false, false},
	{"1e-99999999999999999999", Number("1e-99999999999999999999"), false, false},
}

func TestNumbers(t *testing.T) {
	for _, c := range numbers {
		var got map[string]any
		if err := Unmarshal([]byte(`{"a":[{"b":`+c.text+`}]}`), &got); err != nil || !reflect.DeepEqual(got["a"], []any{map[string]any{"b": c.inAny}}) {
			t.Errorf("%s decodes as %#v, %v; want %#v", c.text, got, err, c.inAny)
		}
		if n := Number(c.text); n.FitsFloat(32) != c.fits32 || n.FitsFloat(64) != c.fits64 {
			t.Errorf("%s fits a float32: %t, and a float64: %t", n, n.FitsFloat(32), n.FitsFloat(64))
		}
	}
}

func TestNumber_Encoding(t *testing.T) {
	if got, err := stdjson.Marshal([]Number{"1234567890123456789", ""}); string(got) != "[1234567890123456789,0]" {
		t.Errorf("got %s, %v", got, err)
	}
	if got, err := json.Marshal(Number(`"text"`)); err == nil {
		t.Errorf("a string was encoded as the number %s", got)
	}
	if err := json.Unmarshal([]byte(`"1"`), new(Number)); err == nil {
		t.Error("a string was decoded as a number")
	}
}

func FuzzUnmarshalKeepsNumbers(f *testing.F) {
	for _, c := range numbers {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var n Number
		if v := jsontext.Value(text); v.Kind() != '0' || json.Unmarshal(v, &n) != nil {
			return
		}
		var decoded any
		if err := Unmarshal([]byte(n), &decoded); err != nil {
			t.Fatal(err)
		}
		again, err := json.Marshal(decoded)
		if err != nil {
			t.Fatal(err)
		}
		if string(again) != string(n) && n.Canonical() != "0" {
			want, _ := new(big.Rat).SetString(string(n))
			if got, _ := new(big.Rat).SetString(string(again)); want == nil || got.Cmp(want) != 0 {
				t.Errorf("%s became %s", n, again)
			}
		}
		for _, bits := range []int{32, 64} {
			if !MayRound([]byte(n), bits) && !n.FitsFloat(bits) {
				t.Errorf("MayRound misses that %s does not fit in %d bits", n, bits)
			}
		}
	})
}
