package host

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/internal/release"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// This file builds and writes the entries of the bucket that are not records.

// messageEntries returns the entries that queue the messages of one run of a handler. Pending keys have no
// idempotency records, so the write must be conditional on whatever has caused the run. lack is the result of
// [host.lacksLevel] for them.
func (h *host) messageEntries(messages []core.Message, lack error) ([]store.Entry, error) {
	switch {
	case len(messages) == 0:
		return nil, nil
	case lack != nil && slices.ContainsFunc(messages, func(m core.Message) bool { return m.Ordered }):
		return nil, wire.Errorf(wire.Unavailable, "cannot make an ordered send: %s", wire.AsError(lack).Message).
			With("reason", wire.LevelTooLow).With("outcome", wire.NotApplied).Because(lack)
	case lack != nil:
		entry, err := outboxEntry(messages)
		return []store.Entry{entry}, err
	}

	all, err := pending.Prepare(h.def.Name, messages)
	if err != nil {
		return nil, err
	}

	entries := make([]store.Entry, len(all))
	for i, w := range all {
		value, err := encode("a send or an effect", w.Message)
		if err != nil {
			return nil, err
		}
		route, _ := w.Route(h.def.Name)
		entries[i] = store.Entry{Key: h.scheduler.keys.Next(route, nuid.Next), Value: value, Unconditional: true}
	}
	return entries, nil
}

func (h *host) lacksPendingKeys() error { return h.lacksLevel(release.PendingKeys) }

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

// enqueue adds messages to the outbox, and stores other entries in the same write. They become triggers, so
// it is safe to add them twice.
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
	ctx, cancel := context.WithTimeout(ctx, fireTimeout)
	defer cancel()

	revision, err := h.records.Write(ctx, entries)
	if err != nil {
		return 0, h.writeError(err)
	}
	h.wrote(revision, kindsOf(entries))
	return revision, nil
}

// writeError returns an error of the bucket as a [*wire.Error].
func (h *host) writeError(err error) error {
	if _, isFinal := errors.AsType[*wire.Error](err); isFinal {
		return err
	}
	return server.AsUnavailable("bucket "+h.bucket.Bucket(), err)
}

// keyKinds is a set of the kinds of key that have a follower.
type keyKinds = uint32

const (
	outboxKeys keyKinds = 1 << iota
	timerKeys
)

func kindsOf(entries []store.Entry) (kinds keyKinds) {
	for _, e := range entries {
		switch {
		case strings.HasPrefix(e.Key, outboxPrefix):
			kinds |= outboxKeys
		case strings.HasPrefix(e.Key, custom.TimerPrefix):
			kinds |= timerKeys
		}
	}
	return kinds
}

// wrote wakes the followers of the keys that a write has stored.
func (h *host) wrote(revision uint64, kinds keyKinds) {
	if kinds != 0 {
		h.lastWrite.Store(revision)
	}
	if kinds&outboxKeys != 0 {
		signal(h.outboxWake)
	}
	if kinds&timerKeys != 0 {
		signal(h.timers.written)
	}
}

func isConflict(err error) bool {
	_, ok := errors.AsType[*store.Conflict](err)
	return ok
}
