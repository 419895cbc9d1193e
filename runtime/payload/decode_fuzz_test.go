package payload

import (
	"bytes"
	"encoding/json"
	"strconv"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

// FuzzDecode compares the decoder with an oracle that implements the contract on the standard
// library's tokenizer. Both must accept the same bodies and decode the same values, and every error
// must be valid as a reply.
func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"agents":{"a":{"state":"up"},"b":{"state":"paused"}},"dry_run":true,"if_revision":9007199254740993}`))
	f.Add([]byte(`{"state":"up","limit":-7,"ports":[{"port":"qsfp0","addresses":["::1",null],"vlan_id":4094},null]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		var got sample
		err := Decode(body, &got)
		want, legal := oracle{}.read(body)
		switch {
		case legal && err != nil:
			t.Fatalf("refused: %v", err)
		case !legal && err == nil:
			t.Fatalf("accepted as %+v", got)
		case legal:
			if d := cmp.Diff(want, got); d != "" {
				t.Fatalf("want -, got +\n%s", d)
			}
			checkRoundTrip(t, got)
		default:
			checkSendable(t, err)
		}
		checkSendable(t, WithPosition(wire.Invalid("agents.a.state", "no"), body))
		for _, into := range []any{new(wire.Set), new(wire.Apply), new(wire.Page), new(struct{})} {
			if err := Decode(body, into); err != nil {
				checkSendable(t, err)
			}
		}
	})
}

// checkRoundTrip checks that v is unchanged after it is encoded and decoded again.
func checkRoundTrip(t *testing.T, v sample) {
	b, err := Encode(nil, v)
	if err != nil {
		t.Fatalf("encode: %v", err)
	}
	var back sample
	if err := Decode(b, &back); err != nil {
		t.Fatalf("decode %s: %v", b, err)
	}
	if b2, err := Encode(nil, back); err != nil || !bytes.Equal(b, b2) {
		t.Fatalf("%s round-trips to %s, %v", b, b2, err)
	}
}

// checkSendable checks that err is an InvalidRequest error that is small and valid enough to send
// as a reply.
func checkSendable(t *testing.T, err error) {
	e, ok := err.(*wire.Error) //nolint:errorlint // a wrapped error must fail the test
	if !ok || e.Code != wire.InvalidRequest {
		t.Fatalf("%v, want InvalidRequest", err)
	}
	if len(e.Message) > 512 || !utf8.ValidString(e.Message) {
		t.Fatalf("message of %d bytes: %q", len(e.Message), e.Message)
	}
	if b, err := Encode(nil, e.Body("r1")); err != nil || !json.Valid(b) || len(b) > 2048 {
		t.Fatalf("the error is sent as %d bytes, %v", len(b), err)
	}
}

// oracle is an independent decoder for sample, built on encoding/json.
type oracle struct{}

// read decodes body according to the documented rules. ok is false if the body is invalid.
func (x oracle) read(body []byte) (o sample, ok bool) {
	defer func() {
		if p := recover(); p != nil {
			if _, refused := p.(illegal); !refused {
				panic(p)
			}
			o, ok = sample{}, false
		}
	}()
	body = bytes.Trim(body, " \t\r\n")
	if len(body) == 0 {
		return sample{}, true
	}
	x.must(body[0] == '{' && utf8.Valid(body) && json.Valid(body) && x.pairedSurrogates(body))
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	for name, v := range x.fields(x.value(dec)) {
		switch name {
		case "state":
			o.State = wire.State(x.text(v))
		case "if_revision":
			o.IfRevision = x.unsigned(v, 64)
		case "limit":
			o.Limit = x.integer(v)
		case "dry_run":
			o.DryRun = x.boolean(v)
		case "agents":
			if v != nil {
				o.Agents = map[string]*wire.Agent{}
			}
			for agent, v := range x.fields(v) {
				o.Agents[agent] = x.agent(v)
			}
		case "ports":
			if v != nil {
				o.Ports = []samplePort{}
			}
			for _, v := range x.elements(v) {
				o.Ports = append(o.Ports, x.port(v))
			}
		default:
			x.must(false)
		}
	}
	return o, true
}

func (x oracle) agent(v any) *wire.Agent {
	if v == nil {
		return nil
	}
	a := new(wire.Agent)
	for name, v := range x.fields(v) {
		x.must(name == "state")
		a.State = wire.State(x.text(v))
	}
	return a
}

func (x oracle) port(v any) (p samplePort) {
	for name, v := range x.fields(v) {
		switch name {
		case "port":
			p.Port = x.text(v)
		case "addresses":
			if v != nil {
				p.Addresses = []string{}
			}
			for _, v := range x.elements(v) {
				p.Addresses = append(p.Addresses, x.text(v))
			}
		case "vlan_id":
			if n := x.unsigned(v, 16); n != nil {
				small := uint16(*n)
				p.VLAN = &small
			}
		default:
			x.must(false)
		}
	}
	return p
}

// illegal is the panic value of [oracle.must].
type illegal struct{}

func (oracle) must(ok bool) {
	if !ok {
		panic(illegal{})
	}
}

// value reads one value from tokens: nil, bool, string, json.Number, []any or map[string]any without
// duplicates.
func (x oracle) value(dec *json.Decoder) any {
	token, err := dec.Token()
	x.must(err == nil)
	switch token {
	case json.Delim('{'):
		m := map[string]any{}
		for dec.More() {
			name := x.text(x.value(dec))
			_, twice := m[name]
			x.must(!twice)
			m[name] = x.value(dec)
		}
		_, err = dec.Token()
		x.must(err == nil)
		return m
	case json.Delim('['):
		list := []any{}
		for dec.More() {
			list = append(list, x.value(dec))
		}
		_, err = dec.Token()
		x.must(err == nil)
		return list
	}
	return token
}

func (x oracle) fields(v any) map[string]any {
	m, ok := v.(map[string]any)
	x.must(ok || v == nil)
	return m
}

func (x oracle) elements(v any) []any {
	list, ok := v.([]any)
	x.must(ok || v == nil)
	return list
}

func (x oracle) text(v any) string {
	s, ok := v.(string)
	x.must(ok || v == nil)
	return s
}

func (x oracle) boolean(v any) bool {
	b, ok := v.(bool)
	x.must(ok || v == nil)
	return b
}

func (x oracle) unsigned(v any, bits int) *uint64 {
	if v == nil {
		return nil
	}
	n, ok := v.(json.Number)
	x.must(ok)
	u, err := strconv.ParseUint(n.String(), 10, bits)
	x.must(err == nil)
	return &u
}

func (x oracle) integer(v any) int {
	if v == nil {
		return 0
	}
	n, ok := v.(json.Number)
	x.must(ok)
	i, err := strconv.ParseInt(n.String(), 10, 64)
	x.must(err == nil)
	return int(i)
}

// pairedSurrogates reports whether every escaped surrogate in body, which must be valid JSON, is
// part of a pair.
func (x oracle) pairedSurrogates(body []byte) bool {
	unit := func(at int) uint64 {
		if at+6 > len(body) || body[at] != '\\' || body[at+1] != 'u' {
			return 0
		}
		u, err := strconv.ParseUint(string(body[at+2:at+6]), 16, 16)
		x.must(err == nil)
		return u
	}
	for i := 0; i < len(body); i++ {
		if body[i] != '\\' {
			continue
		}
		switch u := unit(i); {
		case u >= 0xDC00 && u < 0xE000:
			return false
		case u >= 0xD800 && u < 0xDC00:
			if low := unit(i + 6); low < 0xDC00 || low >= 0xE000 {
				return false
			}
			i += 6
		}
		i++ // skips the escaped character
	}
	return true
}
