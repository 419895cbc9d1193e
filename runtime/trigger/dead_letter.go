package trigger

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/queue"
	"muster/wire"
)

// newDeadLetter builds the dead letter for a trigger that has failed permanently. The dead letter
// is the original message plus headers with the reason. If it exceeds limit bytes, the data is
// dropped. If it is still too large, so are the original headers. The reason is always kept. A
// trigger for the function secret keeps neither, because they may hold a secret's value.
//
// Every replica computes the same message id for a trigger, so that the server deduplicates dead
// letters. The id includes the time at which the trigger was stored, because a recreated stream
// reuses sequence numbers.
func newDeadLetter(trigger *nats.Msg, e *wire.Error, deliveries int, sequence uint64, stored time.Time, limit int64) *nats.Msg {
	reason := nats.Header{
		wire.HeaderDeadCode:       {string(e.Code)},
		wire.HeaderDeadError:      {wire.OneLine(e.Message)},
		wire.HeaderDeliveries:     {strconv.Itoa(deliveries)},
		wire.HeaderStreamSequence: {strconv.FormatUint(sequence, 10)},
	}
	header := plainHeaders(trigger.Header)
	maps.Copy(header, reason)
	msg := &nats.Msg{Subject: wire.DeadSubject(trigger.Subject), Header: header, Data: trigger.Data}
	if isSecret(trigger.Subject) {
		msg.Header, msg.Data = reason, nil
	}
	const reserve = 1024 // bytes reserved for the headers that are added on publish
	if int64(msg.Size())+reserve > limit {
		msg.Data = nil
		msg.Header[wire.HeaderDeadError] = []string{wire.OneLine(e.Message) + dataTooLarge}
	}
	if int64(msg.Size())+reserve > limit {
		msg.Header = reason
	}
	msg.Header[nats.MsgIdHdr] = []string{strconv.FormatInt(stored.UnixNano(), 36) + "-" + strconv.FormatUint(sequence, 10)}
	return msg
}

// dataTooLarge ends the error of a dead letter whose data was dropped. Stored dead letters have no
// other mark of that, so the text must not change.
const dataTooLarge = " (the trigger's data was too large to keep)"

// isSecret reports whether subject is that of a trigger for the function secret, with or without an op.
func isSecret(subject string) bool {
	return strings.HasPrefix(subject+".", wire.TriggerSubject(wire.Secret, ""))
}

// DeadLetter returns the dead letter of at most limit bytes for a trigger that was never delivered.
// sequence and stored give the trigger's place in its stream.
func DeadLetter(trigger *nats.Msg, e *wire.Error, sequence uint64, stored time.Time, limit int64) *nats.Msg {
	return newDeadLetter(trigger, e, 0, sequence, stored, limit)
}

// plainHeaders returns a copy of h without the Nats-* headers, which the server would act on.
func plainHeaders(h nats.Header) nats.Header {
	plain := nats.Header{}
	for name, values := range h {
		if !strings.HasPrefix(name, "Nats-") {
			plain[name] = slices.Clone(values)
		}
	}
	return plain
}

// FromDeadLetter converts a dead letter back to a trigger, ready to be published again. The trigger
// starts over, without its expiry time and hop count. FromDeadLetter cannot restore data or headers
// that were dropped because the dead letter was too large.
func FromDeadLetter(subject string, header nats.Header, data []byte) *nats.Msg {
	h := plainHeaders(header)
	for _, name := range []string{wire.HeaderDeadCode, wire.HeaderDeadError, wire.HeaderDeliveries, wire.HeaderStreamSequence, wire.HeaderExpires, wire.HeaderHops} {
		delete(h, name)
	}
	return &nats.Msg{Subject: wire.LiveSubject(subject), Header: h, Data: data}
}

// deadLetter publishes the trigger d, which failed with e, to the dead-letter stream MUSTER_DEAD
// and, once that has succeeded, removes it from the work queue. If this replica dies between the
// two steps, the trigger is redelivered, and the server discards the duplicate dead letter.
func (d *Delivery) deadLetter(e *wire.Error) {
	d.reason = e
	d.publishDeadLetter()
}

// deadLetterLater dead-letters a trigger after a delay. It is for a trigger whose real error is not
// known on this replica, so that e is only a generic reason. Another replica may have the real
// error and still be retrying the publication of its dead letter, for example after an outage. The
// server keeps only the first dead letter of a trigger, so the delay lets the more informative one
// win.
func (d *Delivery) deadLetterLater(e *wire.Error) {
	// Wait 6 s: two of the intervals at which a replica sends in-progress acks for a trigger.
	d.reason, d.due = e, time.Now().Add(2*queue.HeartbeatInterval)
	d.triggers.mu.Lock()
	queued := d.triggers.unsent.add(d)
	d.triggers.mu.Unlock()
	// Publish now if the list of unsent dead letters is full, is closed, or has this trigger already.
	if !queued {
		d.publishDeadLetter()
		return
	}
	d.release() // the waiting trigger must not occupy a processing slot
}

// publishDeadLetter publishes d's dead letter asynchronously. If that fails, keepForRetry keeps d
// for another attempt or returns it to the work queue.
func (d *Delivery) publishDeadLetter() {
	if !d.Owned() { // possibly redelivered: the new owner retries or dead-letters the trigger
		d.finish()
		return
	}
	letter := newDeadLetter(&nats.Msg{Subject: d.Subject, Header: d.Header, Data: d.Data}, d.reason, d.deliveries(), d.Seq, d.Stored, d.triggers.link.NC.MaxPayload())
	d.triggers.sendLetter(letter, func(isNew bool, err error) {
		if err != nil {
			d.triggers.keepForRetry(d, err)
			return
		}
		d.Term()
		// Count and log the dead letter once. If a delayed one (due is set) is a duplicate, another
		// replica stored and counted it. Any other duplicate is taken to be this replica's own
		// earlier publish, whose ack was lost.
		if isNew || d.due.IsZero() {
			d.triggers.recordDeadLetter(d.opName(), d.reason, d.Seq, d.Count)
		}
		d.finish()
		d.triggers.retryUnsent(1) // publishing works, so try the next unsent dead letter
	})
}

// recordDeadLetter counts and logs a dead-lettered trigger.
func (t *Triggers) recordDeadLetter(op string, e *wire.Error, seq uint64, deliveries int) {
	t.counts.Dead.Add(1)
	level := slog.LevelWarn
	if e.Status() == 500 {
		level = slog.LevelError
	}
	t.log.Log(context.Background(), level, "trigger dead-lettered", "op", op, "code", e.Code, "sequence", seq,
		"deliveries", deliveries, "message", e.Message, "cause", e.Unwrap())
}
