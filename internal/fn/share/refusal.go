package share

import (
	"fmt"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/health"
	"muster/runtime/server"
	"muster/wire"
)

// This file has the error of a full queue, and its form between a node and a publisher.

const (
	// HeaderRound has the same value in triggers that were published together and must keep their order.
	// A node that refuses one of them refuses the rest too.
	HeaderRound = "Muster-Round"

	// headerRefused marks the reply of a node that has not passed a trigger on. It holds a [wire.Code].
	headerRefused = "Muster-Refused"

	codeStoreFailed jetstream.ErrorCode = 10077 // JetStream's code for a full stream
)

func errNoRoom(queue string, b backlog, stream fill) *wire.Error {
	function := custom.FunctionOf(queue)
	work, command := "triggers", "muster function status "+function
	if function != queue {
		work = "effects"
	}
	if !custom.IsQueue(queue) {
		command = "muster status"
	}

	cause := fmt.Sprintf("the %d waiting %s of %s have used up their share of stream %s", b.messages, work, function, wire.StreamTriggers)
	if stream.isLittle(b.bytes) {
		cause = fmt.Sprintf("functions have used up their share of stream %s", wire.StreamTriggers)
		command = "muster status"
	}
	e := wire.Errorf(wire.Busy, "%s, which holds %s of %s; try again later, and see why work waits: %s",
		cause, health.FormatBytes(stream.bytes), health.FormatBytes(stream.limit), command)
	return e.With("outcome", wire.NotApplied)
}

// Refusal returns the reply to a trigger that is refused with e. Any JetStream client takes it for
// that of a full stream.
func Refusal(replyTo string, e *wire.Error) (*nats.Msg, error) {
	data, err := json.Marshal(server.Ack{Error: &jetstream.APIError{Code: 503, ErrorCode: codeStoreFailed, Description: e.Message}})
	return &nats.Msg{Subject: replyTo, Header: nats.Header{headerRefused: {string(e.Code)}}, Data: data}, err
}

// CheckAck returns nil if reply says that a trigger is stored. For a [Refusal] it returns a [*wire.Error].
func CheckAck(reply *nats.Msg) error {
	_, err := server.DecodeAck(reply)
	api, code := server.APIError(err), reply.Header.Get(headerRefused)
	if api != nil && code != "" {
		return wire.Errorf(wire.Code(code), "%s", api.Description).With("outcome", wire.NotApplied)
	}
	return err
}
