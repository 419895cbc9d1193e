package schema

import (
	"bytes"
	stdjson "encoding/json"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/invopop/jsonschema"
	validator "github.com/santhosh-tekuri/jsonschema/v6"

	"muster/internal/exact"
)

type line struct {
	Count int `json:"count" jsonschema:"minimum=1,maximum=10"`
}

type note struct {
	Note string `json:"note,omitzero" jsonschema:"minLength=2,maxLength=3"`
}

type node struct {
	Name     string `json:"name,omitzero" jsonschema:"pattern=^[a-z]+$"`
	Children []node `json:"children,omitzero" jsonschema:"maxItems=2"`
}

type colour string

func (colour) JSONSchema() *jsonschema.Schema {
	return &jsonschema.Schema{Type: "string", Enum: []any{"red", "green"}}
}

type pair struct{ a, b int }

func (p pair) MarshalJSON() ([]byte, error) { return json.Marshal([]int{p.a, p.b}) }

type payment struct {
	Card string `json:"card,omitzero" jsonschema:"oneof_required=card"`
	IBAN string `json:"iban,omitzero" jsonschema:"oneof_required=bank"`
}

type extensible struct {
	Line line             `json:",embed"`
	Rest map[string]uint8 `json:",embed"`
}

type order struct {
	note
	Size    string          `json:"size,omitzero" jsonschema:"enum=s,enum=m"`
	Level   *int            `json:"level,omitzero" jsonschema:"enum=1,enum=2,nullable"`
	ID      uint64          `json:"id,omitzero" jsonschema:"maximum=18446744073709551614"`
	Big     *big.Int        `json:"big,omitzero" jsonschema:"exclusiveMinimum=0"`
	Price   float64         `json:"price,omitzero" jsonschema:"multipleOf=0.01,exclusiveMaximum=100"`
	Exact   exact.Number    `json:"exact,omitzero" jsonschema:"minimum=0"`
	Small   int8            `json:"small,omitzero"`
	Tags    []string        `json:"tags,omitzero" jsonschema:"minItems=1,uniqueItems=true,enum=a,enum=b"`
	Set     []any           `json:"set,omitzero" jsonschema:"uniqueItems=true"`
	Lines   []line          `json:"lines,omitzero"`
	ByName  map[string]line `json:"by_name,omitzero"`
	ByID    map[int]*line   `json:"by_id,omitzero"`
	Tree    node            `json:"tree,omitzero"`
	Colour  colour          `json:"colour,omitzero"`
	Payment *payment        `json:"payment,omitzero"`
	Either  any             `json:"either,omitzero" jsonschema:"oneof_type=string;integer"`
	Mail    string          `json:"mail,omitzero" jsonschema:"format=email"`
	Host    string          `json:"host,omitzero" jsonschema:"format=hostname"`
	Day     string          `json:"day,omitzero" jsonschema:"format=date"`
	Hash    [2]byte         `json:"hash,omitzero"`
	Addr    netip.Addr      `json:"addr,omitzero"`
	Pair    pair            `json:"pair,omitzero" jsonschema:"pattern=^a"`
	More    *extensible     `json:"more,omitzero"`
}

// orders maps a body to its violation, "decoder" if decoding refuses it, or "".
var orders = map[string]string{
	`{}`: "",
	`{"note":"äöü","size":"m","level":null,"id":18446744073709551614,"big":123456789012345678901234567890,"price":0.07}`: "",
	`{"tags":["a","b"],"set":[1,"1",[1],{"a":1}],"by_id":{"-1":{"count":1}},"colour":"red","payment":{"iban":"x"}}`:      "",
	`{"either":5,"mail":"a@b.org","host":"a-b.org","day":"2028-02-29","hash":"AAA=","addr":"::1","exact":1e400}`:         "",
	`{"more":{"count":1,"x":255}}`: "",

	`{"note":"a"}`:                         "note must have at least 2 characters",
	`{"note":"abcd"}`:                      "note must have at most 3 characters",
	`{"size":"xl"}`:                        "size must be one of: s, m",
	`{"level":3}`:                          "level must be one of: 1, 2",
	`{"id":18446744073709551615}`:          "id must be at most 18446744073709551614",
	`{"id":-1}`:                            "decoder",
	`{"small":128}`:                        "decoder",
	`{"more":{"count":1,"x":256}}`:         "decoder",
	`{"more":{"count":0}}`:                 "more.count must be at least 1",
	`{"big":0}`:                            "big must be greater than 0",
	`{"exact":-1e-400}`:                    "exact must be at least 0",
	`{"price":0.005}`:                      "price must be a multiple of 0.01",
	`{"price":1e2}`:                        "price must be less than 100",
	`{"tags":[]}`:                          "tags must have at least 1 item",
	`{"tags":["a","c"]}`:                   "tags[1] must be one of: a, b",
	`{"tags":[null]}`:                      "tags[0] must not be null",
	`{"set":[{"a":10},{"a":1.0e1}]}`:       "set must not have the same item twice",
	`{"lines":[{"count":1},{"count":11}]}`: "lines[1].count must be at most 10",
	`{"by_name":{"a":{"count":0}}}`:        "by_name.a.count must be at least 1",
	`{"by_id":{"-1":{"count":0}}}`:         "by_id.-1.count must be at least 1",
	`{"tree":{"children":[{},{},{}]}}`:     "tree.children must have at most 2 items",
	`{"colour":"blue"}`:                    "colour must be one of: red, green",
	`{"payment":{}}`:                       "payment must match exactly one of: card, iban",
	`{"payment":{"card":"1","iban":"2"}}`:  "payment must match exactly one of: card, iban",
	`{"either":1.5}`:                       "either must match exactly one of: string, integer",
	`{"mail":"A <a@b.org>"}`:               "mail must have the format email",
	`{"host":"a-.org"}`:                    "host must have the format hostname",
	`{"day":"2027-02-29"}`:                 "day must have the format date",
}

func rulesOf[T any](t testing.TB) *Rules {
	t.Helper()
	rules, err := Compile(reflect.TypeFor[T]())
	if err != nil {
		t.Fatal(err)
	}
	return rules
}

func outcome[T any](rules *Rules, body string) string {
	if exact.Unmarshal([]byte(body), new(T), json.RejectUnknownMembers(true)) != nil {
		return "decoder"
	} else if v := rules.Check([]byte(body)); v != nil {
		return v.Field + " " + v.Problem
	}
	return ""
}

// An independent validator judges each body by the published schema.
func TestRules_AgreeWithTheSchema(t *testing.T) {
	text, err := stdjson.Marshal(Of(reflect.TypeFor[order](), false))
	if err != nil {
		t.Fatal(err)
	}
	parse := func(text []byte) any {
		value, err := validator.UnmarshalJSON(bytes.NewReader(text))
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
	c := validator.NewCompiler()
	c.AssertFormat()
	if err := c.AddResource("urn:order", parse(text)); err != nil {
		t.Fatal(err)
	}
	published, rules := c.MustCompile("urn:order"), rulesOf[order](t)
	var received jsonschema.Schema
	if err := json.Unmarshal(text, &received); err != nil {
		t.Fatal(err)
	}
	remote := FromPublished(&received)
	for body, want := range orders {
		if got := outcome[order](rules, body); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
		if v := remote.Check([]byte(body)); (v == nil) != (want == "" || strings.HasSuffix(want, "null")) { // only the Go type decides about null
			t.Errorf("%s: the function says %q, but FromPublished says %v", body, want, v)
		}
		if err := published.Validate(parse([]byte(body))); (err == nil) != (want == "") {
			t.Errorf("%s: the function says %q, but its schema says: %v", body, want, err)
		}
	}
}

func TestRules_BeyondTheSchema(t *testing.T) {
	rules := rulesOf[order](t)
	long := strings.Repeat("é", 200)
	for body, want := range map[string]string{
		`{"size":null}`:      "",
		`{"exact":1e999999}`: "exact must have at most 1000 digits",
		`{"tree":{"children":[{"children":[{"name":"A"}]}]}}`: "tree.children[0].children[0].name must match ^[a-z]+$",
		`{"by_name":{"` + long + `":{"count":0}}}`:            "by_name." + long[:192] + "… must be at least 1",
	} {
		if got := outcome[order](rules, body); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}

type untagged struct {
	Name   string         `json:"name" jsonschema:"description=only a remark"`
	At     time.Time      `json:"at"`
	Pair   [2]int         `json:"pair"`
	Ratio  float64        `json:"ratio"`
	Values []*float32     `json:"values"`
	Counts map[int]uint8  `json:"counts"`
	Meta   map[string]any `json:"meta"`
	Next   *untagged      `json:"next"`
}

func TestRules_WithoutKeywords(t *testing.T) {
	rules := rulesOf[untagged](t)
	for body, want := range map[string]string{
		`{"ratio":0.10000000000000001,"values":[null,0.1],"meta":{"a":null,"b":9007199254740993}}`: "",
		`{"ratio":9007199254740993}`:     "ratio would be rounded, because it is a float64; give it at most 15 significant digits",
		`{"next":{"values":[16777217]}}`: "next.values[0] would be rounded, because it is a float32; give it at most 6 significant digits",
		`{"counts":{"1":null}}`:          "counts.1 must not be null",
	} {
		if got := outcome[untagged](rules, body); got != want {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
	body := []byte(`{"name":"a","ratio":1.5}`)
	if n := testing.AllocsPerRun(10, func() { rules.Check(body) }); n > 0 {
		t.Errorf("a check allocates %v times, so it has decoded the body", n)
	}
}

func TestCompile_RefusesWhatItCannotEnforce(t *testing.T) {
	for tag, want := range map[reflect.StructTag]string{
		`jsonschema:"pattern=(?=a)"`:       "field a: the pattern must be in Go's syntax",
		`jsonschema:"oneof_ref=#/$defs/x"`: "field a: the schema keyword $ref cannot be enforced",
		`jsonschema_extras:"minimum=1"`:    "move it to the tag jsonschema",
	} {
		_, err := Compile(reflect.StructOf([]reflect.StructField{{Name: "A", Type: reflect.TypeFor[string](), Tag: `json:"a" ` + tag}}))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", tag, err, want)
		}
	}
}

func FuzzFromPublished(f *testing.F) {
	f.Add(`{"oneOf":[null,null],"anyOf":[null],"not":false,"properties":{"a":null},"items":{"pattern":"(","multipleOf":0}}`, `{"a":[1]}`)
	f.Add(`{"enum":[9007199254740993],"additionalProperties":false,"required":["a"]}`, `9007199254740993`)
	f.Fuzz(func(t *testing.T, text, body string) {
		var s *jsonschema.Schema
		if json.Unmarshal([]byte(text), &s) != nil {
			return
		}
		if v := FromPublished(s).Check([]byte(body)); v != nil && len(v.Field) > maxField+len("…") {
			t.Errorf("the field has %d bytes", len(v.Field))
		}
	})
}

func FuzzRules(f *testing.F) {
	for body := range orders {
		f.Add([]byte(body))
	}
	rules := rulesOf[order](f)
	f.Fuzz(func(t *testing.T, body []byte) {
		var o order
		if rules.Check(body) != nil || exact.Unmarshal(body, &o) != nil {
			return
		}
		if o.Size != "" && o.Size != "s" && o.Size != "m" || o.Price >= 100 || len(o.Tags) > 2 || o.Big != nil && o.Big.Sign() <= 0 {
			t.Errorf("accepted %s", body)
		}
	})
}

func BenchmarkCheck(b *testing.B) {
	for name, rules := range map[string]*Rules{"keywords": rulesOf[line](b), "none": rulesOf[untagged](b)} {
		b.Run(name, func(b *testing.B) {
			body := []byte(`{"count":5}`)
			for b.Loop() {
				rules.Check(body)
			}
		})
	}
}
