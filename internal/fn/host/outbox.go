package host

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/parallel"
	"muster/runtime/backoff"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// This file relays the outbox to the triggers stream, whose consumers do the retrying. An entry
// therefore never waits for its target, and the relay can purge everything that it has passed. If a
// replica dies first, its successor publishes the entries again with the same ids.

const (
	outboxPrefix  = "_out."
	purgeInterval = time.Second
	maxPublishes  = 64 // in flight
)

func outboxEntry(messages []core.Message) (store.Entry, error) {
	value, err := encode("the sends and effects", messages)
	return store.Entry{Key: outboxPrefix + nuid.Next(), Value: value, Unconditional: true}, err
}

// encode returns value as JSON. what describes it in the error, which is not retryable.
func encode[T any](what string, value T) ([]byte, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, wire.Errorf(wire.Internal, "%s cannot be encoded as JSON, and nothing was stored", what).Because(err)
	}
	return data, nil
}

// enqueue adds messages to the outbox, and stores other entries in the same write.
func (h *host) enqueue(ctx context.Context, messages []core.Message, with ...store.Entry) error {
	if len(messages) > 0 {
		entry, err := outboxEntry(messages)
		if err != nil {
			return err
		}
		with = append([]store.Entry{entry}, with...)
	}
	if len(with) == 0 {
		return nil
	}
	return h.write(ctx, with...)
}

// write stores entries atomically. An error that is not a conflict is retryable.
func (h *host) write(ctx context.Context, entries ...store.Entry) error {
	_, err := h.writeRevision(ctx, entries)
	return err
}

func (h *host) writeRevision(ctx context.Context, entries []store.Entry) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	revision, err := h.bucket.Write(ctx, entries)
	if _, isFinal := errors.AsType[*wire.Error](err); err != nil && !isFinal {
		return 0, server.AsUnavailable("bucket "+h.bucket.Bucket(), err)
	} else if err == nil {
		h.wrote(revision)
	}
	return revision, err
}

// relay publishes the outbox's messages until ctx ends.
func (h *host) relay(ctx context.Context) {
	f := follower{host: h, filter: outboxPrefix + "*", wake: h.outboxWake}
	var purged uint64
	var purgedAt time.Time
	purge := func(ctx context.Context) {
		// The revisions of a recreated bucket are unrelated to f.after.
		if purgedAt = time.Now(); f.after != purged && f.after > 0 && h.bucket.LastPoll().Past == f.resets && h.bucket.Purge(ctx, f.filter, f.after) == nil {
			purged = f.after
		}
	}
	defer purge(context.WithoutCancel(ctx))
	for ctx.Err() == nil {
		if time.Since(purgedAt) >= purgeInterval {
			purge(ctx)
		}
		if !h.preferred.Load() {
			ctxtime.Sleep(ctx, pollInterval)
		} else if entries := f.next(ctx); len(entries) > 0 && h.publishAll(ctx, entries) {
			f.after = entries[len(entries)-1].Revision
		}
	}
}

// publishAll publishes the messages of outbox entries. It retries until it has succeeded, or returns
// false when ctx ends.
func (h *host) publishAll(ctx context.Context, entries []wire.Revision) bool {
	var pending []*core.Message
	for _, e := range entries {
		var messages []*core.Message
		if !e.Marker && (json.Unmarshal(e.Value, &messages) != nil || slices.ContainsFunc(messages, isMalformed)) {
			messages = []*core.Message{new(h.unreadable(e))}
		}
		pending = append(pending, messages...)
	}
	for failures := 0; ; failures++ {
		err := parallel.ForEach(len(pending), maxPublishes, func(i int) error {
			err := h.publish(ctx, *pending[i])
			if err == nil {
				pending[i] = nil
			}
			return err
		})
		if ctx.Err() != nil {
			return false
		}
		if h.problems.attempted("outbox", "publishing its sends", err); err == nil {
			return true
		}
		pending = slices.DeleteFunc(pending, func(m *core.Message) bool { return m == nil })
		ctxtime.Sleep(ctx, backoff.After(failures, pollInterval, 2*time.Second))
	}
}

// isMalformed reports whether a stored message lacks a valid subject.
func isMalformed(m *core.Message) bool {
	return m == nil || !wire.ValidName(m.Queue) || !wire.ValidName(m.Op) || slices.ContainsFunc(m.Keys, func(token string) bool { return !isToken(token) })
}

func isToken(s string) bool {
	_, ok := wire.UnescapeKey(s)
	return ok
}

// publish stores m as a trigger, or as a dead letter if it has failed or may not be sent.
func (h *host) publish(ctx context.Context, m core.Message) error {
	link, msg, began := h.bus.Account().Link(), h.natsMessage(m), time.Now()
	reply, err := link.Requests.Request(ctx, msg)
	if err == nil {
		_, err = server.DecodeAck(reply)
	}
	switch {
	case err == nil:
		if m.Failure != nil {
			h.log.Warn("dead-lettered", "subject", msg.Subject, "code", m.Failure.Code, "message", m.Failure.Message)
		}
		return nil
	case m.Failure == nil && link.DeniedPublish(msg.Subject, began):
		target := m.Queue + "." + m.Op
		return h.publish(ctx, h.failedSend(m, wire.Errorf(wire.Unavailable, "the function's NATS user may not send to %s; grant that with --sends %[1]s", target)))
	case m.Failure == nil && errors.Is(err, nats.ErrMaxPayload):
		return h.publish(ctx, h.failedSend(m, store.TooLarge("the message", len(msg.Data), h.bus.MaxValue())))
	}
	return server.AsUnavailable("subject "+msg.Subject, err)
}

// natsMessage returns m as a CloudEvent.
func (h *host) natsMessage(m core.Message) *nats.Msg {
	header := nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEID: {m.ID}, wire.HeaderCESource: {custom.Source(h.def.Name)},
		wire.HeaderCEType: {wire.Subject(m.Queue, m.Op)}, wire.HeaderCETime: {m.Created.Format(time.RFC3339Nano)},
		wire.HeaderExpires: {m.Created.Add(store.TriggerWindow).Format(time.RFC3339)}, wire.HeaderHops: {strconv.Itoa(m.Hops)},
	}
	if m.Trace != "" {
		header.Set(wire.HeaderTraceparent, m.Trace)
	}
	if m.Queue == custom.Jobs(h.def.Name) { // only replicas of version 3 use this header
		header.Set(wire.HeaderTimeout, core.EffectTimeout.String())
	}
	msg := &nats.Msg{Subject: wire.TriggerSubject(m.Queue, m.Op, m.Keys...), Header: header, Data: m.Body}
	if m.Failure != nil {
		msg = trigger.DeadLetter(msg, wire.Errorf(m.Failure.Code, "%s", m.Failure.Message), 0, m.Created, h.bus.Conn().MaxPayload())
	}
	msg.Header.Set(nats.MsgIdHdr, h.def.Name+"."+m.ID)
	return msg
}
