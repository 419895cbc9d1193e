package fn_test

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"muster/client"
	"muster/fn"
	"muster/fn/fntest"
	"muster/wire"
)

type drawer struct {
	Count int            `json:"count" jsonschema:"maximum=3"`
	State string         `json:"state" jsonschema:"enum=open,enum=shut"`
	Meta  map[string]any `json:"meta,omitzero"`
}

type drawerChange struct {
	By    int            `json:"by,omitzero" jsonschema:"minimum=1,maximum=5"`
	Ratio float64        `json:"ratio,omitzero"`
	Meta  map[string]any `json:"meta,omitzero"`
}

// drawers passes the meta of the op "relay" through a send, a timer, an effect, its result and a reaction.
func drawers() *fn.Function[drawer] {
	f := fn.New[drawer]("drawers", "key")
	fn.Change(f, "put", "", func(_ *fn.Call, d *drawer, in drawerChange) (drawer, error) {
		if d.Count += in.By; d.Meta == nil {
			d.Meta = map[string]any{}
		}
		maps.Copy(d.Meta, in.Meta)
		return *d, nil
	})
	fn.Read(f, "peek", "", func(_ *fn.Call, d drawer, in drawerChange) (drawer, error) {
		return drawer{Count: d.Count + in.By}, nil
	})
	fn.Change(f, "relay", "", func(c *fn.Call, _ *drawer, in drawerChange) (struct{}, error) {
		in.By *= 2
		c.Send("drawers.wait", in, c.Key)
		return struct{}{}, nil
	})
	fn.Private(f, "wait", func(c *fn.Call, _ *drawer, in drawerChange) error {
		c.SetTimer("t", time.Second, "fetch", in)
		return nil
	})
	fn.Private(f, "fetch", func(c *fn.Call, _ *drawer, in drawerChange) error {
		c.ReplyTo("keep", "").Effect("echo", in)
		return nil
	})
	fn.EffectWithResult(f, "echo", time.Second, func(_ context.Context, _, _ string, in drawerChange) (drawerChange, error) { return in, nil })
	fn.Private(f, "keep", func(_ *fn.Call, d *drawer, in drawerChange) error {
		d.Meta = in.Meta
		return nil
	})
	fn.On(f, fn.Source[drawer]("drawers"), func(c *fn.Call, _, after drawer) {
		if c.Key == "first" {
			c.Send("drawers.put", drawerChange{Meta: after.Meta}, "last")
		}
	})
	return f
}

const longNumbers = `{"id":1234567890123456789,"list":[1e400,0.1234567890123456789],"small":1.5}`

var longValues = map[string]any{"id": fn.Number("1234567890123456789"), "list": []any{fn.Number("1e400"), fn.Number("0.1234567890123456789")}, "small": 1.5}

func TestValues_NumbersAreKept(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, drawers())
		trigger(t, w.nc, "drawers.relay.first", "e1", `{"meta":`+longNumbers+`}`)
		w.await(longNumbers, "drawers.view.last")
		w.expect(`"added":1,`+longNumbers[1:], "drawers.put.last", `{"meta":{"added":1}}`)
		if reply, err := client.Call[drawer](t.Context(), w.nc, "drawers", "put", "k", drawerChange{Meta: longValues}); err != nil || !reflect.DeepEqual(reply.Meta, longValues) {
			t.Errorf("client.Call: %+v, %v", reply, err)
		}
		// Both numbers round to the same float64.
		w.expect("9007199254740993", "drawers.put.k", `{"meta":{"n":9007199254740993}}`, wire.HeaderRequestID, "once")
		w.expect(string(wire.RequestIDReused), "drawers.put.k", `{"meta":{"n":9007199254740992}}`, wire.HeaderRequestID, "once")
		w.expect("field ratio would be rounded", "drawers.put.k", `{"ratio":9007199254740993}`)
	})
}

func TestValues_KeywordsAreEnforced(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, drawers())
		w.expect(`"maximum":5,"minimum":1`, "drawers.schema", "")
		w.expect("field by must be at most 5", "drawers.put.k", `{"by":6}`)
		w.expect(`"field":"by"`, "drawers.put.k", `{"by":0}`)
		w.expect("field by must be an integer", "drawers.put.k", `{"by":"1"}`)
		w.expect("the record after put would break its schema, and nothing was stored: field count must be at most 3", "drawers.put.k", `{"by":4}`)
		w.expect("the reply of peek would break its schema", "drawers.peek.k", `{"by":4}`)
		w.expect(string(wire.RecordNotFound), "drawers.view.k", "")
		w.expect(`{"count":3,"state":""`, "drawers.put.k", `{"by":3}`) // a zero value is allowed

		// A build with another schema has stored this record.
		bucket, err := w.js.KeyValue(t.Context(), "muster_fn_drawers")
		must(t, err)
		_, err = bucket.PutString(t.Context(), "old", `{"count":7,"state":"ajar"}`)
		must(t, err)
		w.expect(`{"count":8,"state":"ajar"`, "drawers.put.old", `{"by":1}`)

		trigger(t, w.nc, "drawers.put.k", "e1", `{"by":6}`)
		w.awaitDeadLetter("drawers.put.k", wire.InvalidRequest, "field by must be at most 5")
	})
}

func TestValues_WithoutAServer(t *testing.T) {
	r := fntest.New(t, drawers())
	_, err := fntest.Call[struct{}](r, "relay", "first", drawerChange{Meta: longValues})
	must(t, err)
	r.Advance(time.Second)
	reply, err := fntest.Call[drawer](r, "put", "last", drawerChange{By: 1})
	if record, _ := r.Record("last"); err != nil || !reflect.DeepEqual(record.Meta, longValues) || !reflect.DeepEqual(reply, record) {
		t.Errorf("record %+v, reply %+v, %v", record, reply, err)
	}
	for by, want := range map[int]string{6: "InvalidRequest field by must be at most 5", 3: "Internal the body of the send to drawers.wait is invalid: field by must be at most 5"} {
		_, err := fntest.Call[struct{}](r, "relay", "k", drawerChange{By: by})
		if e, ok := errors.AsType[*wire.Error](err); !ok || !strings.Contains(string(e.Code)+" "+e.Message, want) {
			t.Errorf("by %d: got %v, want %s", by, err, want)
		}
	}
}
