package trigger

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

// A stray is a trigger that no durable takes, see [wire.IsStray]. The durables of a work queue must not overlap, so none can
// take "everything else". Strays are found by counting: while the stream holds more than the durables know of, its subjects
// are looked through, the seldomer the more there are.
const (
	strayLook  = 2 * time.Second
	strayPace  = 5000             // subjects a second
	strayPause = 10 * time.Second // when something is in the way
	strayLimit = 5 * time.Second  // of one look, and of burying what it found; the next goes on
)

// findStrays buries strays until ctx ends. They are logged and counted as the function's that finds them.
func (t *Triggers) findStrays(ctx context.Context) {
	for wait := strayLook; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		wait = strayLook
		if t.stream.Messages() == 0 {
			continue
		}
		subjects, err := t.buryStrays(ctx)
		wait += time.Duration(subjects) * time.Second / strayPace //nolint:gosec // a count
		if err != nil && ctx.Err() == nil {
			t.log.Warn("cannot look for triggers that are for no function", "cause", err)
			wait += strayPause
		}
	}
}

// buryStrays buries what strays there are, and tells how many subjects it had to look through.
func (t *Triggers) buryStrays(ctx context.Context) (subjects int, err error) {
	ctx, cancel := context.WithTimeout(ctx, strayLimit)
	defer cancel()
	s, err := t.link.JS.Stream(ctx, wire.StreamTriggers)
	if err != nil {
		return 0, fmt.Errorf("look at %s: %w", wire.StreamTriggers, err)
	}
	state := s.CachedInfo().State
	known := uint64(0)
	for _, function := range wire.Triggerable() {
		durable, began := wire.DurableTriggers(function), time.Now()
		ask, cancel := context.WithTimeout(ctx, strayLook)
		c, err := t.link.JS.Consumer(ask, wire.StreamTriggers, durable)
		cancel()
		switch {
		case err == nil:
			known += c.CachedInfo().NumPending + uint64(c.CachedInfo().NumAckPending) //nolint:gosec // a count
		case t.link.Refused(wire.APIConsumerInfo(wire.StreamTriggers, durable), began): // a function that is newer than this user
		case !errors.Is(err, jetstream.ErrConsumerNotFound): // never served: what waits for it is looked through, too
			return 0, fmt.Errorf("look at the triggers of %s: %w", function, err)
		}
	}
	if state.Msgs <= known {
		return 0, nil
	}
	info, err := s.Info(ctx, jetstream.WithSubjectFilter(wire.AllTriggers()))
	if err != nil {
		return int(state.NumSubjects), fmt.Errorf("look through %s: %w", wire.StreamTriggers, err) //nolint:gosec // a count
	}
	for subject, n := range info.State.Subjects { // in any order, so that one which cannot be buried does not hold up the others
		for ; n > 0 && wire.IsStray(subject); n-- {
			if err := t.buryStray(ctx, s, subject); err != nil {
				return len(info.State.Subjects), err
			}
		}
	}
	return len(info.State.Subjects), nil
}

// buryStray publishes the first trigger on a subject to MUSTER_DEAD, then deletes it. Who deletes it, of several replicas or
// after one that died in between, has buried it; the letter is stored once.
func (t *Triggers) buryStray(ctx context.Context, s jetstream.Stream, subject string) error {
	ask, err := json.Marshal(server.Get{NextFor: subject, Seq: 1})
	if err != nil {
		return fmt.Errorf("encode message get: %w", err)
	}
	reply, err := t.link.NC.RequestWithContext(ctx, wire.APIMessageGet(wire.StreamTriggers), ask)
	if err != nil {
		return fmt.Errorf("read a trigger: %w", err)
	}
	var got server.Got
	if err := json.Unmarshal(reply.Data, &got); err != nil {
		return fmt.Errorf("decode message get: %w", err)
	}
	m := got.Message
	if m.Subject != subject { // another replica was first, or a wildcard was published to and also finds what waits
		return nil
	}
	header, _ := nats.DecodeHeadersMsg(m.Header) // none, or such as nobody can read
	e := wire.Invalid("subject", "the subject must be %s, the function one of %s",
		wire.TriggerSubject("<function>", "<op>"), strings.Join(wire.Triggerable(), ", "))
	letter := deadLetter(&nats.Msg{Subject: subject, Header: header, Data: m.Data}, e, 0, m.Seq, m.Time, t.link.NC.MaxPayload())
	if _, err := t.link.JS.PublishMsg(ctx, letter); err != nil {
		return fmt.Errorf("store dead letter: %w", err)
	}
	switch err := s.DeleteMsg(ctx, m.Seq); {
	case err == nil:
		t.buried("", e, m.Seq, 0)
	case !errors.Is(err, jetstream.ErrMsgDeleteUnsuccessful):
		return fmt.Errorf("delete a dead trigger: %w", err)
	}
	return nil
}
