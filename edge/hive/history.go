package hive

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/edge/hive/internal/plan"
	"muster/internal/ctxtime"
	"muster/runtime/link"
	"muster/runtime/watch"
	"muster/wire"
)

// This file verifies "replaces" values against the history of the hive's declaration. When an agent
// is destroyed and created again under the same name, its "replaces" field holds the last revision
// that contained its predecessor, and the hive deletes the predecessor's data. In a declaration
// that was copied from another bucket, "replaces" refers to that bucket's revisions, so the hive
// must not delete data because of it.

// historyTimeout limits one attempt to read an old revision of the declaration.
const historyTimeout = 5 * time.Second

// unverifiedDataNotice is the notice for an agent whose "replaces" value cannot be checked.
const unverifiedDataNotice = "its data was kept, but may be that of an earlier agent of this name, because the declaration's history is too short to tell; " +
	"check the data, and only if it is unwanted, destroy the agent and create it again"

// verifyReplacements starts reading the history for the next "replaces" value that the plan needs
// to have verified. One read runs at a time. After a failure, the value stays unverified, and a
// later call retries it no sooner than [plan.MinRetryDelay].
func (h *Hive) verifyReplacements(ctx context.Context) {
	if h.verifying {
		return
	}
	replaces := h.plan.NextUnverified()
	if replaces == 0 {
		return
	}
	h.verifying = true
	h.tasks.Go(func() {
		past, err := h.readHistory(ctx, replaces)
		if err != nil && ctx.Err() == nil {
			h.Log.Warn("cannot read the declaration's history; recreated agents wait until it is readable", "revision", replaces, "cause", err)
			ctxtime.Sleep(ctx, plan.MinRetryDelay)
		}
		h.post(ctx, func() { // runs on the event loop
			if h.verifying = false; err != nil {
				return
			}
			for _, name := range h.plan.Verify(replaces, past) {
				if past.MayHaveEvicted(replaces) {
					h.Log.Warn(unverifiedDataNotice, "agent", name, "replaces", replaces)
					h.plan.RecordNotice(name, unverifiedDataNotice, h.now())
				} else {
					h.Log.Warn(`ignoring "replaces": it was not written by a create in this bucket`, "agent", name, "replaces", replaces)
				}
			}
			h.plan.ScheduleReport(h.now())
		})
	})
}

// readHistory returns the first revision of the hive's declaration at or after from. It needs the
// same permissions as watching the declaration.
func (h *Hive) readHistory(ctx context.Context, from uint64) (past plan.PastRevision, err error) {
	l, err := link.Over(h.Bus.Conn())
	if err != nil {
		return past, err
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	errFound := errors.New("found") // stops the reader after the first entry
	reader := watch.Consumer{
		Kind: "watch", Stream: wire.BucketStream(wire.BucketWanted), Filter: wire.KeySubject(wire.BucketWanted, h.Name),
		Policy: jetstream.DeliverByStartSequencePolicy, From: from, Silence: historyTimeout,
		Take: func(m *nats.Msg, meta *nats.MsgMetadata) error {
			past = plan.PastRevision{Revision: meta.Sequence.Stream, Record: m.Data, NewerEntries: meta.NumPending}
			return errFound
		},
	}
	if err = reader.Run(ctx, l, nil); errors.Is(err, errFound) {
		return past, nil
	}
	return past, cmp.Or(err, ctx.Err())
}
