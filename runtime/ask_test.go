package runtime

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// Ask rejects a malformed reply, even if the caller discards the reply.
func TestAsk_RejectsMalformedReplies(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		nc := natstest.Connect(t, node.URL())
		bus, err := Over(nc)
		if err != nil {
			t.Fatal(err)
		}
		none := wire.Code("")
		for _, x := range []struct {
			body, header string
			code         wire.Code
		}{
			{`{}`, "", none},
			{` {"status":"initialized","new":1}`, "", none},
			{`{"error_code":"Busy","message":"m","request_id":"r","status":503,"retryable":true,"details":{}}`, "503", wire.Busy},
			{`{"error_code":"Busy","message":"m","request_id":"r","status":503,"retryable":true,"details":{}}`, "", wire.Busy},
			{`{"error_code":"Busy"}`, "", wire.Busy},
			{`{}`, "500", wire.Internal},
			{`{"error_code":"Busy","status":"high"}`, "", wire.Internal},
			{`{"error_code":7}`, "", wire.Internal},
			{``, "", wire.Internal},
			{`null`, "", wire.Internal},
			{`[]`, "", wire.Internal},
			{`7`, "", wire.Internal},
			{"\xff", "", wire.Internal},
			{`{"status":`, "", wire.Internal},
		} {
			sub, err := nc.Subscribe("service", func(m *nats.Msg) {
				reply := nats.NewMsg(m.Reply)
				reply.Data = []byte(x.body)
				if x.header != "" {
					reply.Header.Set(wire.HeaderErrorCode, x.header)
				}
				if err := nc.PublishMsg(reply); err != nil {
					t.Error(err)
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			for _, into := range []any{nil, &struct{}{}} {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				err := bus.Ask(ctx, "service", nil, into)
				cancel()
				e, _ := errors.AsType[*wire.Error](err)
				if (err == nil) != (x.code == none) || e != nil && e.Code != x.code {
					t.Errorf("%q with header %q into %T: %v, want %q", x.body, x.header, into, err, x.code)
				}
			}
			if err := sub.Unsubscribe(); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := bus.Ask(ctx, "unserved", nil, nil); !errors.Is(err, ErrSilent) {
			t.Errorf("without a responder: %v", err)
		}
	})
}

// Ask sends its timeout, so that a slow service can reply with an error while the caller still waits.
func TestAsk_SendsItsTimeout(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		nc := natstest.Connect(t, node.URL())
		bus, err := Over(nc)
		if err != nil {
			t.Fatal(err)
		}
		headers := make(chan nats.Header, 1)
		if _, err := nc.Subscribe("service", func(m *nats.Msg) {
			headers <- m.Header
			if err := m.Respond([]byte("{}")); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, body := range []any{nil, bodyWithHeaders{}} {
			if err := bus.Ask(ctx, "service", body, nil); err != nil {
				t.Fatal(err)
			}
			h := <-headers
			if d, err := time.ParseDuration(h.Get(wire.HeaderTimeout)); err != nil || d <= 0 || d > time.Minute {
				t.Errorf("a body of type %T is sent with the headers %v: %v", body, h, err)
			}
			if _, labels := body.(bodyWithHeaders); labels && h.Get("Label") != "x" {
				t.Errorf("the body's own headers: %v", h)
			}
		}
	})
}

// bodyWithHeaders is a request body that supplies its own headers.
type bodyWithHeaders struct{}

func (bodyWithHeaders) Headers() map[string]string { return map[string]string{"Label": "x"} }
