package core_test

import (
	"bytes"
	"context"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/fn"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/protocol"
	"muster/runtime/spec"
	"muster/wire"
)

type seatsV1 struct {
	Taken string `json:"taken"`
}

type seats struct {
	Taken []string `json:"taken"`
}

type booking struct {
	Do   string    `json:"do" jsonschema:"minLength=2"`
	Tags []*string `json:"tags,omitempty"`
}

var errSoldOut = fn.Code("SoldOut", 409, "sold out")

func theatre() *fn.Function[seats] {
	f := fn.New[seats]("theatre", "show")
	fn.Upgrade(f, 2, func(old seatsV1) seats { return seats{strings.Fields(old.Taken)} })
	fn.Change(f, "book", "book a seat", func(c *fn.Call, s *seats, in booking) (seats, error) {
		switch in.Do {
		case "all":
			s.Taken = append(s.Taken, c.Caller)
			c.Send("declare.set", struct{}{}, "h1", "a")
			c.ReplyTo("paid", "").Send("bank.pay", in, "a.b")
			c.ReplyTo("paid", "paid").Fetch(wire.Fetch{URL: "https://a.example.org/x", Secrets: map[string]wire.HeaderSecret{"K": {Name: "key"}}})
			c.SetTimer("t", 1500*time.Millisecond, "paid", nil)
			c.CancelTimer("u")
		case "delete":
			c.Delete()
		case "full":
			return *s, errSoldOut
		case "invalid":
			return *s, fn.Invalid("do", "is wrong")
		case "panic":
			_ = s.Taken[99]
		}
		return *s, nil
	})
	fn.Read(f, "peek", "", func(_ *fn.Call, s seats, _ struct{}) (seats, error) { return s, nil })
	fn.Private(f, "paid", func(*fn.Call, *seats, struct{}) error { return nil })
	fn.On(f, fn.Source[seats]("theatre"), func(c *fn.Call, _, after seats) { c.Send("theatre.book", booking{Do: after.Taken[0]}, c.Key) })
	fn.Change(f, "hook", "", func(*fn.Call, *seats, struct{}) (struct{}, error) { return struct{}{}, nil })
	f.Webhook("hook", "webhook-a")
	f.Subscribe("shows.*", "hook")
	f.Schedule("every 1h", "paid", "k")
	f.Expire(time.Hour)
	f.Sends("declare.set", "bank.pay")
	f.Origins("https://a.example.org")
	f.Secrets("key")
	return f
}

// asGuest passes a function through both sides of the protocol.
func asGuest(f *fn.Function[seats]) (*core.Function, error) {
	return core.FromGuest(func(request protocol.Request) (reply protocol.Reply, err error) {
		var out bytes.Buffer
		line, err := json.Marshal(&request)
		if err == nil {
			err = core.Of(f).ServeAsGuest(bytes.NewReader(line), &out, io.Discard)
		}
		if err == nil {
			err = json.Unmarshal(out.Bytes(), &reply)
		}
		return reply, err
	})
}

func TestAGoGuestBehavesLikeItsNativeBuild(t *testing.T) {
	native := core.Of(theatre())
	guest, err := asGuest(theatre())
	if err != nil {
		t.Fatal(err)
	}
	describe := func(f *core.Function) string {
		var ops []spec.Op
		for _, name := range []string{"book", "peek", "hook"} {
			ops = append(ops, f.Ops[name].Describe(nil)...)
		}
		text, _ := json.Marshal([]any{spec.SchemasOf(spec.Function{Custom: true, Ops: ops}), f.Needs(), f.Schedules, f.Subscriptions, f.Expiry.String(), f.Version()}, json.Deterministic(true))
		return string(text)
	}
	if got, want := describe(guest), describe(native); got != want {
		t.Errorf("the guest is described as\n%s\nwant\n%s", got, want)
	}
	in := core.Input{Key: "k", ID: "id", Time: time.Unix(1e9, 0).UTC(), Caller: "ann"}
	run := func(f *core.Function, op, stored, body string) string {
		record, err := core.Record{}, f.Ops[op].Check([]byte(body))
		if stored != "" && err == nil {
			record, err = f.Decode([]byte(stored))
		}
		var out core.Outcome
		if err == nil {
			out, err = f.Ops[op].Run(f, in, record, []byte(body))
		}
		if err != nil {
			e := core.WireError(err)
			return string(e.Code)
		}
		text, _ := json.Marshal([]any{string(f.Encode(out.Record)), out.Changed, string(out.Reply), out.Actions}, json.Deterministic(true))
		return string(text)
	}
	for _, stored := range []string{"", `{"taken":"a b"}`, `{"_muster_version":2,"taken":["a"],"later":1}`, `{"_muster_version":2,"taken":7}`, `{"_muster_version":3}`} {
		for _, body := range []string{`{"do":"all","tags":[null]}`, `{"do":"nothing"}`, `{"do":"delete"}`, `{"do":"full"}`, `{"do":"invalid"}`, `{"do":"panic"}`, `{"do":"x"}`, `{}`, `{"do":"all","x":1}`} {
			for _, op := range []string{"book", "peek", "hook"} {
				if got, want := run(guest, op, stored, body), run(native, op, stored, body); got != want {
					t.Errorf("%s %s on %s gives\n%s\nwant\n%s", op, body, stored, got, want)
				}
			}
		}
	}
	event := custom.Transition{After: []byte(`{"taken":"old"}`)}
	got, err := guest.Reactions["theatre"].Run(guest, in, event)
	if want, _ := native.Reactions["theatre"].Run(native, in, event); err != nil || len(want) != 1 || !reflect.DeepEqual(got, want) {
		t.Errorf("the reaction sends %v, want %v: %v", got, want, err)
	}
	if _, err := guest.Ops["book"].Run(guest, in, core.Record{}, []byte(`{"do":"panic"}`)); !strings.Contains(wire.AsError(err).Message, "guest_test.go:") {
		t.Errorf("a panic has no place: %v", err)
	}
}

func TestAGoGuestWithEffectsIsRefused(t *testing.T) {
	f := theatre()
	fn.Effect(f, "mail", func(context.Context, string, string, struct{}) error { return nil })
	if _, err := asGuest(f); err == nil || !strings.Contains(err.Error(), "effects (mail)") || !strings.Contains(err.Error(), "as an app") {
		t.Error(err)
	}
}

// Whatever a guest says, the replica neither panics nor stores anything but an object.
func FuzzGuest(f *testing.F) {
	f.Add(`{"name":"f","origins":["http://a"],"record":{"properties":{"a":null}},"ops":{"op":{"request":{"anyOf":[null,true]}},"p":{"kind":"private"}}}`,
		`{"record":{"a":1},"reply":{},"actions":[{"do":"send","op":"f.op","keys":["k"],"result":"p"},{"do":"timer","name":"t","op":"p","delay_ms":1e300},{"do":"fetch","body":{"url":"http://a"}}]}`)
	f.Add(`{"name":"f","ops":{"op":{}}}`, `{"record":[],"actions":[{"do":"send","op":"f.op"}],"error":{"code":"X","at":"\n"}}`)
	f.Fuzz(func(t *testing.T, description, answer string) {
		var reply protocol.Reply
		if !jsontext.Value(description).IsValid() || json.Unmarshal([]byte(answer), &reply) != nil {
			return
		}
		def, err := core.FromGuest(func(r protocol.Request) (protocol.Reply, error) {
			if r.Type == protocol.TypeDescribe {
				return protocol.Reply{Function: []byte(description)}, nil
			}
			return reply, nil
		})
		if err != nil {
			return
		}
		for _, op := range def.Ops {
			_ = op.Check([]byte(`{"a":[1]}`))
			spec.SchemasOf(spec.Function{Custom: true, Ops: op.Describe(nil)})
			out, err := op.Run(def, core.Input{Key: "k", ID: "id"}, core.Record{}, nil)
			if err != nil && strings.Contains(err.Error(), "panicked, and") || out.Record.Value != nil && jsontext.Value(out.Record.Value).Kind() != '{' {
				t.Fatalf("the record is %s: %v", out.Record.Value, err)
			}
		}
	})
}
