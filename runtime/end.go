package runtime

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// end is where an exchange comes from, and what became of it is told.
type end interface {
	succeed(x *exchange, reply any)
	fail(x *exchange, e *wire.Error)
	holds() bool      // it is still this replica's
	left(x *exchange) // its handler has come back
}

// queued is the end of a trigger.
type queued struct{ *trigger.Delivery }

func (q queued) succeed(x *exchange, _ any) {
	if x.answered.CompareAndSwap(false, true) {
		x.traced(nil)
		q.Succeed()
	}
}

func (q queued) fail(x *exchange, e *wire.Error) {
	if x.answered.CompareAndSwap(false, true) {
		x.traced(e)
		q.Fail(e)
	}
}

func (q queued) holds() bool    { return q.Held() }
func (q queued) left(*exchange) {}

// caller is the end of a request: somebody waits for its reply.
type caller struct{}

func (caller) holds() bool { return true }

func (caller) left(x *exchange) {
	x.m.inflight.Add(-1)
	x.s.leave(int64(len(x.in.Data)))
	x.s.handlers.Done()
}

func (caller) succeed(x *exchange, reply any) {
	buffer := replies.Get().(*[]byte)
	defer replies.Put(buffer)
	var data []byte
	err := store.Try(func() (err error) { data, err = payload.Encode((*buffer)[:0], reply); return err })
	if err != nil {
		x.m.panicked(err)
		x.fail(fmt.Errorf("encode reply: %w", err))
		return
	}
	if cap(data) <= maxReplyBuffer {
		*buffer = data
	}
	if limit := x.s.bus.link.MaxValue(); len(data) > limit {
		x.fail(wire.Errorf(wire.TooLarge, "the reply would be %d bytes, the limit is %d", len(data), limit).
			With("size", len(data)).With("limit", limit))
		return
	}
	if x.send(data, nil) {
		x.traced(nil)
	}
}

// replies are buffers for replies. The connection copies what it is given before it returns.
var replies = sync.Pool{New: func() any { return new([]byte) }}

// maxReplyBuffer is the largest buffer that is kept, in bytes.
const maxReplyBuffer = 16 << 10

func (caller) fail(x *exchange, e *wire.Error) {
	id := x.in.First(wire.HeaderRequestID) // also of one that was refused before it was read
	if !wire.ValidRequestID(id) {
		id = nuid.Next()
	}
	data, encodeErr := json.Marshal(e.Body(id), json.Deterministic(true))
	if encodeErr != nil {
		x.s.log.Error("encode error", "code", e.Code, "request_id", id, "cause", encodeErr)
		e = wire.AsError(encodeErr)
		data = []byte(`{"error_code":"Internal","message":"internal error","request_id":"` + id + `","status":500,"retryable":false,"details":{}}`)
	}
	sent := x.send(data, nats.Header{
		wire.HeaderError:     {wire.OneLine(e.Message)},
		wire.HeaderErrorCode: {strconv.Itoa(e.Code.Status())},
	})
	if !sent {
		return
	}
	x.traced(e)
	x.m.failed(e.Code)
	level := slog.LevelDebug // a refusal is the caller's matter, and what is away was logged when it went
	if e.Code.Status() == 500 {
		level = slog.LevelError
	}
	x.s.log.Log(context.Background(), level, "request failed", "subject", x.in.Subject, "code", e.Code, "request_id", id, "cause", e.Unwrap())
}

// send sends the one answer; false if there was one already.
func (x *exchange) send(data []byte, header nats.Header) bool {
	if !x.answered.CompareAndSwap(false, true) {
		return false
	}
	err := x.s.bus.answer(x.in.Reply, data, header, x.in.Arrived.Add(x.in.Timeout))
	if err != nil {
		x.s.log.Warn("reply not sent", "subject", x.in.Subject, "cause", err)
	}
	took := time.Since(x.in.Arrived)
	x.m.nanos.Add(int64(took))
	x.m.seconds.Observe(took.Seconds())
	return true
}
