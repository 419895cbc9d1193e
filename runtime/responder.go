package runtime

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// A responder delivers the outcome of an exchange. requestResponder replies to a waiting caller, and
// triggerResponder acknowledges a trigger.
type responder interface {
	succeed(x *exchange, reply any)
	fail(x *exchange, e *wire.Error)
	owned() bool         // false if the exchange may have been handed to another replica
	release(x *exchange) // frees the exchange's resources after its handler has returned
}

// triggerResponder reports the outcome of a trigger to the work queue.
type triggerResponder struct{ *trigger.Delivery }

func (r triggerResponder) succeed(x *exchange, _ any) {
	if x.replied.CompareAndSwap(false, true) {
		x.finishSpan(nil)
		r.Succeed()
	}
}

func (r triggerResponder) fail(x *exchange, e *wire.Error) {
	if x.replied.CompareAndSwap(false, true) {
		x.finishSpan(e)
		// A custom function checks the bodies that it sends to itself, so one that this build cannot
		// decode comes from another build.
		if fn := &x.service.fn; fn.Custom && e.Code == wire.InvalidRequest && !x.in.Read && x.in.By == wire.ByTrigger+custom.Source(fn.Name) {
			r.Postpone(&x.in, e)
		} else {
			r.Fail(e)
		}
	}
}

// owned is false once the ack deadline may have passed and JetStream may have redelivered the
// trigger.
func (r triggerResponder) owned() bool       { return r.Owned() }
func (r triggerResponder) release(*exchange) {}

// requestResponder sends the outcome of a request to the caller's reply subject.
type requestResponder struct{}

func (requestResponder) owned() bool { return true }

func (requestResponder) release(x *exchange) {
	x.metrics.inflight.Add(-1)
	x.service.releaseCapacity(int64(len(x.in.Data)))
	x.service.handlers.Done()
}

func (requestResponder) succeed(x *exchange, reply any) {
	x.ctx.written.Store(true) // the request is applied, even if its reply cannot be sent
	if raw, isRaw := reply.(wire.Raw); isRaw {
		x.sendSuccess(raw)
		return
	}
	buffer := replyBuffers.Get().(*[]byte)
	defer replyBuffers.Put(buffer)
	var data []byte
	err := store.CatchPanic(func() (err error) { data, err = payload.Encode((*buffer)[:0], reply); return err })
	if err != nil {
		x.metrics.countPanic(err) // counts err only if it is a panic
		x.fail(fmt.Errorf("encode reply: %w", err))
		return
	}
	if cap(data) <= maxReplyBuffer {
		*buffer = data
	}
	x.sendSuccess(data)
}

// sendSuccess sends an encoded reply, or an error if the reply is too large.
func (x *exchange) sendSuccess(data []byte) {
	if limit := x.service.bus.link.MaxValue(); len(data) > limit {
		x.fail(store.TooLarge("the reply", len(data), limit))
		return
	}
	if x.send(data, nil) {
		x.finishSpan(nil)
	}
}

// replyBuffers pools the buffers in which replies are encoded. A buffer can be reused as soon as
// Publish returns, because the connection copies the data.
var replyBuffers = sync.Pool{New: func() any { return new([]byte) }}

// maxReplyBuffer is the capacity in bytes above which a buffer is not pooled.
const maxReplyBuffer = 16 << 10

func (requestResponder) fail(x *exchange, e *wire.Error) {
	id := x.in.First(wire.HeaderRequestID) // the raw header, because parsing may have failed
	if !wire.ValidRequestID(id) {
		id = rand.Text()[:22] // a nuid would reveal the ids that this process uses next
	}
	data, encodeErr := json.Marshal(e.Body(id), json.Deterministic(true))
	if encodeErr != nil {
		x.service.log.Error("cannot encode error reply", "code", e.Code, "request_id", id, "cause", encodeErr)
		e = wire.AsError(encodeErr)
		data = []byte(`{"error_code":"Internal","message":"internal error","request_id":"` + id + `","status":500,"retryable":false,"details":{}}`)
	}
	sent := x.send(data, nats.Header{
		wire.HeaderError:     {wire.OneLine(e.Message)},
		wire.HeaderErrorCode: {strconv.Itoa(e.Status())},
	})
	if !sent {
		return
	}
	x.finishSpan(e)
	x.metrics.countError(e.Code)
	// Log only status 500 at error level. Any other failure is either the caller's mistake, or due
	// to overload or an outage, which would otherwise be logged once for every request.
	level := slog.LevelDebug
	if e.Status() == 500 {
		level = slog.LevelError
	}
	x.service.log.Log(context.Background(), level, "request failed", "subject", x.in.Subject, "code", e.Code, "request_id", id, "cause", e.Unwrap())
}

// send publishes the reply and records the request's latency. It returns false, and does nothing,
// if the request already has a reply.
func (x *exchange) send(data []byte, header nats.Header) bool {
	if !x.replied.CompareAndSwap(false, true) {
		return false
	}
	// While NATS is disconnected, sendReply queues the reply for the next connect. The last
	// argument is the caller's deadline, after which a queued reply is useless.
	err := x.service.bus.sendReply(x.link, x.in.Reply, data, header, x.in.Arrived.Add(x.in.Timeout))
	if err != nil {
		x.service.log.Warn("reply not sent", "subject", x.in.Subject, "cause", err)
	}
	took := time.Since(x.in.Arrived)
	x.metrics.nanos.Add(int64(took))
	x.metrics.seconds.Observe(took.Seconds())
	return true
}
