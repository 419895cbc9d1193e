package host

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/fn/core"
	"muster/internal/scan"
	"muster/runtime/store"
	"muster/wire"
)

// This file moves batches out of the source stream. A batch has no deadline, and whatever part of it
// was published is purged, so neither a slow disk nor a full queue makes the relay repeat its work.

const (
	readAheadLifetime = 30 * time.Second
	// maxReadAhead bounds the bytes that the subscriptions keep in memory between their batches.
	maxReadAhead = 16 << 20

	minScanSpan = 8 // sequences
	scanTime    = 50 * time.Millisecond
)

// readAhead holds the first messages that match one filter.
type readAhead struct {
	messages []wire.Revision
	created  time.Time // of their stream
	at       time.Time
}

// passFunc publishes the first messages of a batch, and returns their number.
type passFunc func(context.Context, []wire.Revision) (int, error)

// relayAll relays one batch of each subscription, and reports whether any message has left the stream.
func (s *sources) relayAll(ctx context.Context, info *jetstream.StreamInfo) (moved bool, err error) {
	if info.State.Msgs == 0 {
		return false, nil
	}

	// The subscriptions take turns at being first, because the first may use up the queue's share.
	subs, first := s.def.Subscriptions, s.firstTurn
	for i := range subs {
		sub := subs[(first+i)%len(subs)]
		purged, stepErr := s.step(ctx, info, sub.Subject, func(ctx context.Context, batch []wire.Revision) (int, error) {
			return s.relayBatch(ctx, sub, batch, info.Created)
		})
		if purged && !moved {
			moved, s.firstTurn = true, (first+i+1)%len(subs)
		}
		err = errors.Join(err, stepErr)
	}

	if !moved && err == nil && s.now().Sub(info.State.FirstTime) > unmatchedAge {
		defer delete(s.ahead, ">")
		return s.step(ctx, info, ">", s.rejectUnmatched)
	}
	return moved, err
}

// step passes on and purges the first messages that match filter.
func (s *sources) step(ctx context.Context, info *jetstream.StreamInfo, filter string, pass passFunc) (purged bool, err error) {
	ahead, err := s.read(ctx, info, filter)
	if len(ahead.messages) == 0 {
		return false, err
	}

	batch := ahead.messages[:min(len(ahead.messages), maxPublishes)]
	passed, err := pass(ctx, batch)
	if passed > 0 {
		// An error of pass that lasts is returned by the next step.
		if purged, err = s.purgeBatch(ctx, info, filter, batch[:passed]); !purged {
			return false, err
		}
	}

	ahead.messages = firstBytes(ahead.messages[passed:], maxReadAhead/len(s.patterns))
	s.ahead[filter] = ahead
	return purged, err
}

// firstBytes returns a copy of the first messages, which have about the given size.
func firstBytes(messages []wire.Revision, bytes int) []wire.Revision {
	n := 0
	for ; n < len(messages) && bytes > 0; n++ {
		bytes -= len(messages[n].Value)
	}
	return slices.Clone(messages[:n])
}

// read takes the first messages that match filter from s.ahead, or else from the stream.
func (s *sources) read(ctx context.Context, info *jetstream.StreamInfo, filter string) (readAhead, error) {
	ahead := s.ahead[filter]
	delete(s.ahead, filter)
	isFresh := ahead.created.Equal(info.Created) && time.Since(ahead.at) < readAheadLifetime
	if isFresh && len(ahead.messages) > 0 && ahead.messages[0].Revision >= info.State.FirstSeq {
		return ahead, nil
	}

	messages, err := s.readBatch(ctx, filter, info.State)
	return readAhead{messages, info.Created, time.Now()}, err
}

// readBatch reads about one batch, in scans that it keeps short. A read waits for the stream's current
// write, and the server answers no poll of any stream while reads are queued.
func (s *sources) readBatch(ctx context.Context, filter string, state jetstream.StreamState) (messages []wire.Revision, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	next := func(ctx context.Context, after uint64) (wire.Revision, error) { return s.next(ctx, filter, after) }

	after, span, bytes := uint64(0), uint64(minScanSpan), 0
	for after < state.LastSeq && len(messages) < maxPublishes && bytes < maxReadAhead/4 {
		began := time.Now()
		more, err := scan.Read(ctx, next, after, min(after+span, state.LastSeq))
		if len(more) == 0 {
			return messages, err
		}
		for _, m := range more {
			messages = append(messages, m)
			after, bytes = m.Revision, bytes+len(m.Value)
		}

		if time.Since(began) < scanTime {
			span = min(2*span, maxPublishes/2)
		} else {
			span = max(span/2, minScanSpan)
		}
	}
	return messages, nil
}

// purgeBatch removes the messages of a batch, and reports whether any was still there.
func (s *sources) purgeBatch(ctx context.Context, read *jetstream.StreamInfo, filter string, batch []wire.Revision) (bool, error) {
	// The check and the deadline keep the purge from reaching a stream that was replaced meanwhile.
	ctx, cancel := context.WithTimeout(ctx, 2*readTimeout)
	defer cancel()
	info, err := s.info(ctx)
	if info == nil || !info.Created.Equal(read.Created) {
		return false, err
	}
	s.reportIfFull(ctx, info)

	// JetStream removes a prefix of the stream much faster without a filter.
	first, last := batch[0].Revision, batch[len(batch)-1].Revision
	isFirst := first == info.State.FirstSeq
	if isFirst && last-first == uint64(len(batch)-1) {
		return s.purge(ctx, "", last)
	}

	purged, err := s.purge(ctx, filter, last)
	if !purged && err == nil && isFirst { // a filter with "*" reads a subject with the literal token ">", but does not purge it
		return s.purge(ctx, "", first)
	}
	return purged, err
}

// relayBatch publishes the first messages of a batch as triggers, and returns their number. created is
// the stream's creation time.
func (s *sources) relayBatch(ctx context.Context, sub core.Subscription, batch []wire.Revision, created time.Time) (passed int, err error) {
	c, err := s.claimBatch(ctx, sub, batch)
	if err != nil {
		return 0, err
	}
	if end := slices.IndexFunc(batch, func(m wire.Revision) bool { return m.Time.After(c.Through) }); end > 0 {
		batch = batch[:end]
	}

	for ; passed < len(batch); passed++ {
		msgs, invalid := s.triggers(sub, batch[passed:], c, created)
		published, err := s.publishMsgs(ctx, s.def.Name, msgs)
		passed += published
		if errors.Is(err, nats.ErrMaxPayload) {
			invalid, err = store.TooLarge("the message", len(msgs[published].Data), s.bus.MaxValue()), nil
		}
		if err != nil || invalid == nil {
			return passed, err
		}
		if err := s.reject(ctx, batch[passed], invalid); err != nil {
			return passed, err
		}
	}
	return passed, nil
}

// claimBatch returns a stored claim that covers at least the first message of a batch.
func (s *sources) claimBatch(ctx context.Context, sub core.Subscription, batch []wire.Revision) (c claim, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*readTimeout)
	defer cancel()
	key := claimPrefix + wire.EscapeKey(sub.Subject)
	stored, err := store.Read(ctx, s.bucket, key)
	if err != nil {
		return c, err
	}
	if !stored.Absent() && json.Unmarshal(stored.Value, &c) == nil && !batch[0].Time.After(c.Through) {
		return c, nil
	}

	c = claim{Through: batch[len(batch)-1].Time, At: s.now()}
	value, err := json.Marshal(c)
	if err != nil {
		return c, err
	}
	return c, s.write(ctx, store.Entry{Key: key, Value: value, Follows: stored.Revision, Header: map[string][]string{wire.HeaderRollup: {wire.RollupSubject}}})
}

// triggers converts the messages of a batch up to the first that is invalid, and returns that one's error.
func (s *sources) triggers(sub core.Subscription, batch []wire.Revision, c claim, created time.Time) (msgs []*nats.Msg, invalid *wire.Error) {
	for _, m := range batch {
		expires := c.At.Add(store.TriggerWindow)
		// A message from a backup may have been applied since, so it becomes a dead letter like a restored trigger.
		if m.Time.Before(created.Add(-restoredBefore)) {
			expires = m.Time
		}

		msg, err := s.trigger(sub, m, expires)
		if err != nil {
			return msgs, wire.AsError(err)
		}
		msgs = append(msgs, msg)
	}
	return msgs, nil
}
