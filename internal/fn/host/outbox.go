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

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// This file defines the entries of the outbox, which outbox_relay.go publishes.

const outboxPrefix = "_out."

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

// isMalformed reports whether a stored message lacks a valid subject.
func isMalformed(m *core.Message) bool {
	return m == nil || !wire.ValidName(m.Queue) || !wire.ValidName(m.Op) || slices.ContainsFunc(m.Keys, func(token string) bool { return !isToken(token) })
}

func isToken(s string) bool {
	_, ok := wire.UnescapeKey(s)
	return ok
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
