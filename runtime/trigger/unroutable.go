package trigger

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/runtime/server"
	"muster/wire"
)

// A trigger is unroutable if its subject matches the consumer of no function. A built-in function
// counts even before its consumer exists. This file moves such triggers to the dead-letter stream.
//
// The consumers of a work queue must not overlap, so there cannot be a catch-all consumer. Instead,
// a periodic scan compares counts. If the stream holds more messages than the consumers have
// pending or unacknowledged, the scan lists the stream's subjects to find the unroutable ones. The
// more subjects there are, the longer the pause before the next scan.
const (
	scanInterval      = 2 * time.Second  // minimum pause between scans
	subjectsPerSecond = 5000             // the pause grows by one second for this many subjects
	scanErrorDelay    = 10 * time.Second // additional pause after an error
	scanTimeout       = 5 * time.Second  // for one scan, including dead-lettering; the next scan does the rest
)

// watchUnroutable scans for unroutable triggers until ctx is done. They belong to no function, so
// they appear in the logs and metrics of t's function.
func (t *Triggers) watchUnroutable(ctx context.Context) {
	customQueues := map[string]bool{} // those that earlier scans have found a consumer for
	for wait := scanInterval; ctxtime.Sleep(ctx, wait); {
		wait = scanInterval
		if t.stream.Messages() == 0 {
			continue
		}
		subjects, err := t.scanUnroutable(ctx, customQueues)
		wait += time.Duration(subjects) * time.Second / subjectsPerSecond //nolint:gosec // the count cannot overflow
		if err != nil && ctx.Err() == nil {
			t.log.Warn("cannot scan for unroutable triggers", "cause", err)
			wait += scanErrorDelay
		}
	}
}

// scanUnroutable dead-letters all unroutable triggers and returns the number of subjects that it
// listed. It keeps customQueues up to date.
func (t *Triggers) scanUnroutable(ctx context.Context, customQueues map[string]bool) (subjects int, err error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	s, err := t.link.JS.Stream(ctx, wire.StreamTriggers)
	if err != nil {
		return 0, fmt.Errorf("get stream %s: %w", wire.StreamTriggers, err)
	}
	state := s.CachedInfo().State
	routable := uint64(0)
	for _, function := range slices.AppendSeq(wire.Triggerable(), maps.Keys(customQueues)) {
		pending, exists, err := t.pendingOf(ctx, function)
		if err != nil {
			return 0, err
		}
		if routable += pending; !exists {
			delete(customQueues, function)
		}
	}
	if state.Msgs <= routable {
		return 0, nil
	}
	info, err := s.Info(ctx, jetstream.WithSubjectFilter(wire.AllTriggers()))
	if err != nil {
		return int(state.NumSubjects), fmt.Errorf("list the subjects of %s: %w", wire.StreamTriggers, err) //nolint:gosec // the count cannot overflow
	}
	for subject, n := range info.State.Subjects { // random order: a failing subject cannot block the rest
		function, op, _ := strings.Cut(strings.TrimPrefix(subject, strings.TrimSuffix(wire.AllTriggers(), ">")), ".")
		if op != "" && custom.IsQueue(function) && !customQueues[function] {
			if _, exists, err := t.pendingOf(ctx, function); err != nil {
				return len(info.State.Subjects), err
			} else if exists {
				customQueues[function] = true
			}
		}
		for ; n > 0 && wire.IsStray(subject) && (op == "" || !customQueues[function]); n-- {
			if err := t.deadLetterUnroutable(ctx, s, subject); err != nil {
				return len(info.State.Subjects), err
			}
		}
	}
	return len(info.State.Subjects), nil
}

// pendingOf returns the number of triggers that a function's consumer has not finished. A NATS user
// that predates the function may not inspect its consumer, which then counts as missing. For a
// built-in function, that only causes a needless listing of the subjects.
func (t *Triggers) pendingOf(ctx context.Context, function string) (pending uint64, exists bool, err error) {
	durable := wire.DurableTriggers(function)
	ctx, cancel := context.WithTimeout(ctx, scanInterval)
	defer cancel()
	var denied atomic.Bool
	defer t.link.ExpectDenied(wire.APIConsumerInfo(wire.StreamTriggers, durable), func() { denied.Store(true); cancel() })()
	c, err := t.link.JS.Consumer(ctx, wire.StreamTriggers, durable)
	switch {
	case err == nil:
		return c.CachedInfo().NumPending + uint64(c.CachedInfo().NumAckPending), true, nil //nolint:gosec // the count cannot overflow
	case errors.Is(err, jetstream.ErrConsumerNotFound), denied.Load():
		return 0, false, nil
	}
	return 0, false, fmt.Errorf("get the trigger consumer of %s: %w", function, err)
}

// deadLetterUnroutable publishes the first trigger on subject to the dead-letter stream, and then
// deletes the trigger from s. Several replicas may do this for the same trigger. The server stores
// the dead letter once, and only the replica whose delete succeeds counts it.
func (t *Triggers) deadLetterUnroutable(ctx context.Context, s jetstream.Stream, subject string) error {
	request, err := json.Marshal(server.GetRequest{NextFor: subject, Seq: 1})
	if err != nil {
		return fmt.Errorf("encode message get: %w", err)
	}
	reply, err := t.link.NC.RequestWithContext(ctx, wire.APIMessageGet(wire.StreamTriggers), request)
	if err != nil {
		return fmt.Errorf("read a trigger: %w", err)
	}
	var got server.GetReply
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		return fmt.Errorf("decode message get: %w", err)
	}
	m := got.Message
	// Another replica removed the trigger first, or subject contains a literal wildcard and has
	// matched a different message.
	if m.Subject != subject {
		return nil
	}
	header, _ := nats.DecodeHeadersMsg(m.Header) // nil if the headers are missing or malformed
	e := wire.Invalid("subject", "the subject must be %s, where the function is one of %s, or a custom function in muster function list",
		wire.TriggerSubject("<function>", "<op>"), strings.Join(wire.Triggerable(), ", "))
	// The delivery count is 0, because no consumer received the trigger.
	letter := newDeadLetter(&nats.Msg{Subject: subject, Header: header, Data: m.Data}, e, 0, m.Seq, m.Time, t.link.NC.MaxPayload())
	if _, err := publishWithID(ctx, t.link.JS, letter, letter.Header.Get(nats.MsgIdHdr)); err != nil {
		return fmt.Errorf("store dead letter: %w", err)
	}
	switch err := s.DeleteMsg(ctx, m.Seq); {
	case err == nil:
		t.recordDeadLetter("", e, m.Seq, 0) // logs and counts it, with no op and 0 deliveries
	case !errors.Is(err, jetstream.ErrMsgDeleteUnsuccessful):
		return fmt.Errorf("delete a dead-lettered trigger: %w", err)
	}
	return nil
}
