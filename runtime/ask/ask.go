// Package ask sends one JSON request over NATS and decodes the reply, in the format that Muster's
// services use. Start with [Send].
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

	"muster/internal/exact"
	"muster/internal/resend"
	"muster/wire"
)

// Send encodes body as JSON, sends it to subject and decodes the response into reply. A nil body
// sends an empty message, and a nil reply discards the response. The time left until ctx's deadline
// is sent in a header, so that the service can report a timeout while the caller is still waiting.
//
// Send returns a [*wire.Error] if the service replied with an error. The error wraps
// [wire.ErrSilent] if there was no responder or ctx ended first. Unknown fields in the response are
// ignored. A malformed response is an error even if reply is nil. A body of type [wire.Raw], and a
// reply of type *wire.Raw, are not JSON.
func Send(ctx context.Context, nc *nats.Conn, subject string, header map[string]string, body, reply any) error {
	data, isRaw := body.(wire.Raw)
	if body != nil && !isRaw {
		var err error
		if data, err = json.Marshal(body, json.Deterministic(true), jsontext.PreserveRawStrings(true)); err != nil {
			return fmt.Errorf("encode request to %s: %w", subject, err)
		}
	}
	request := &nats.Msg{Subject: subject, Data: data, Header: nats.Header{}}
	if deadline, ok := ctx.Deadline(); ok {
		request.Header.Set(wire.HeaderTimeout, max(time.Until(deadline), time.Millisecond).String())
	}
	for name, value := range header {
		request.Header.Set(name, value)
	}
	msg, err := resend.Request(ctx, nc, request) // sends once, unless the caller has allowed repeats
	if err != nil {
		if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
			return fmt.Errorf("request to %s: %w", subject, wire.ErrSilent)
		}
		return fmt.Errorf("request to %s: %w", subject, err)
	}
	return Decode(msg, reply)
}

// Decode decodes msg into reply. A reply is an error if it has the error code header, or if it is
// JSON with an error_code field.
func Decode(msg *nats.Msg, reply any) error {
	if raw, isRaw := reply.(*wire.Raw); isRaw && msg.Header.Get(wire.HeaderErrorCode) == "" {
		*raw = msg.Data
		return nil
	}
	var probe struct {
		Code wire.Code `json:"error_code"`
	}
	var err error
	// Decoding into probe only serves to find error_code. Skip that step if the body cannot contain
	// the field, even spelled with \u escapes, and will be decoded into reply anyway. A typical
	// successful reply is then parsed only once.
	if reply == nil || bytes.Contains(msg.Data, []byte("error_code")) || bytes.Contains(msg.Data, []byte(`\u`)) {
		err = json.Unmarshal(msg.Data, &probe)
	}
	switch {
	case probe.Code != "" || msg.Header.Get(wire.HeaderErrorCode) != "":
		var e wire.ErrorBody
		if err := json.Unmarshal(msg.Data, &e); err != nil || e.Code == "" {
			return wire.Errorf(wire.Internal, "cannot decode the error reply")
		}
		return (&wire.Error{Code: e.Code, Message: e.Message, Details: e.Details}).WithStatus(e.Status)
	case err == nil && jsontext.Value(msg.Data).Kind() != jsontext.KindBeginObject:
		err = errors.New("not a JSON object")
	case err == nil && reply != nil:
		err = exact.Unmarshal(msg.Data, reply)
	}
	if err != nil {
		return wire.Errorf(wire.Internal, "cannot decode the reply").Because(err)
	}
	return nil
}
