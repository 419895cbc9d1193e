// Package ask sends requests to whatever answers as functions do.
package ask

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"

	"muster/wire"
)

// Send sends a request and decodes the reply into reply, which may be nil. Whoever answers is told for how long ctx lets it wait, so that
// what takes longer is said while somebody listens. It fails with the [*wire.Error] that was answered, or with [wire.ErrSilent]. A reply
// with members that are not known is taken; one that cannot be read is an error, also where nothing of it is wanted.
func Send(ctx context.Context, nc *nats.Conn, subject string, header map[string]string, body, reply any) error {
	var data []byte
	if body != nil {
		var err error
		if data, err = json.Marshal(body, json.Deterministic(true), jsontext.PreserveRawStrings(true)); err != nil {
			return fmt.Errorf("encode request to %s: %w", subject, err)
		}
	}
	request := &nats.Msg{Subject: subject, Data: data, Header: nats.Header{}}
	if end, limited := ctx.Deadline(); limited {
		request.Header.Set(wire.HeaderTimeout, max(time.Until(end), time.Millisecond).String())
	}
	for name, value := range header {
		request.Header.Set(name, value)
	}
	msg, err := nc.RequestMsgWithContext(ctx, request)
	if err != nil {
		if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			return fmt.Errorf("ask %s: %w", subject, wire.ErrSilent)
		}
		return fmt.Errorf("ask %s: %w", subject, err)
	}
	return read(msg, reply)
}

// read reads a reply. Its body alone tells success from failure; a header that says failure is believed, too.
func read(msg *nats.Msg, reply any) error {
	var form struct {
		Code wire.Code `json:"error_code"`
	}
	var err error
	if reply == nil || bytes.Contains(msg.Data, []byte("error_code")) || bytes.Contains(msg.Data, []byte(`\u`)) { // else once through is enough
		err = json.Unmarshal(msg.Data, &form)
	}
	switch {
	case form.Code != "" || msg.Header.Get(wire.HeaderErrorCode) != "":
		var e wire.ErrorBody
		if err := json.Unmarshal(msg.Data, &e); err != nil || e.Code == "" {
			return wire.Errorf(wire.Internal, "an error that cannot be read was answered")
		}
		return &wire.Error{Code: e.Code, Message: e.Message, Details: e.Details}
	case err == nil && jsontext.Value(msg.Data).Kind() != jsontext.KindBeginObject:
		err = errors.New("it is no object")
	case err == nil && reply != nil:
		err = json.Unmarshal(msg.Data, reply)
	}
	if err != nil {
		return wire.Errorf(wire.Internal, "a reply that cannot be read was answered").Because(err)
	}
	return nil
}
