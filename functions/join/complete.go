package join

import (
	"context"
	"errors"
	"time"

	"muster/functions/join/machine"
	"muster/internal/ctxtime"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// complete handles join.complete, the operator's last step in a join. It seals the join, which
// means that join requests can no longer correct the rack's sleds or network config. It then polls
// the rack's record until background work has finished the join, or until ctx ends. The reply holds
// the generation of the network config that every sled has written.
func (f *function) complete(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	rack := r.IDs[0]
	reply := func(generation uint64) any {
		if r.API == 1 { // API version 1 has no generation in its reply
			return wire.JoinCompleted{}
		}
		return wire.JoinCompleted{BootstoreGeneration: generation}
	}
	// If an earlier request with the same ID succeeded, Recall returns the rack's record as it was
	// then. Its Completed field is the final generation.
	if first, isRetry, err := f.racks.Recall(r.Origin); err != nil {
		return nil, err
	} else if isRetry && first.Doc.Completed != nil { // use that record, because the rack may since have been reset
		return reply(*first.Doc.Completed), nil
	}
	// Seal the join. The origin omits MemoKey, so that sealing stores no idempotency record. The
	// request has not succeeded yet, and a retry that arrives now must wait for the join too.
	var done bool
	var generation uint64
	var before *machine.Record
	result, err := f.racks.Update(ctx, rack, store.Origin{RequestID: r.Origin.RequestID, Trace: r.Origin.Trace, Cause: r.Origin.Cause},
		func(doc *machine.Record, revision uint64) (bool, error) {
			before = doc.Clone()
			return doc.Update(revision, func() (changed bool, err error) {
				changed, done, generation, err = machine.Complete(doc)
				return changed, err
			})
		})
	if err != nil {
		return nil, err
	}
	if result.Changed {
		f.logChange(rack, before, result.Doc)
	}
	if done {
		return reply(generation), f.recordCompletion(ctx, rack, r.Origin, generation)
	}
	f.ensureCompletion(rack, result.Doc) // in case the driver does not finish the join
	for attempt := 0; ; attempt++ {
		if !ctxtime.Sleep(ctx, backoff.After(attempt, completePollInitial, completePollMax)) {
			return nil, result.Doc.Unfinished() // a timeout error that names the blocking sled
		}
		doc, err := f.racks.View(ctx, rack)
		if err != nil {
			if ctx.Err() != nil {
				continue
			}
			return nil, err
		}
		result = doc
		_, done, generation, err := machine.Complete(doc.Doc.Clone()) // on a copy, only to test for completion
		if err != nil {
			return nil, err
		}
		if done && doc.Doc.VisibleState() == machine.Completed {
			return reply(generation), f.recordCompletion(ctx, rack, r.Origin, generation)
		}
	}
}

// Bounds of the backoff with which complete polls the record.
const (
	completePollInitial = 20 * time.Millisecond
	completePollMax     = 250 * time.Millisecond
)

// recordCompletion stores an idempotency record for a successful complete request, so that a retry
// with the same request ID gets the same reply. The update leaves the rack's record unchanged.
func (f *function) recordCompletion(ctx context.Context, rack string, from store.Origin, generation uint64) error {
	if from.MemoKey == "" { // the request has no ID
		return nil
	}
	_, err := f.racks.Update(ctx, rack, from, func(doc *machine.Record, _ uint64) (bool, error) {
		if doc.Completed == nil || *doc.Completed != generation {
			return false, machine.ErrMoved // the rack was reset since, so store no idempotency record
		}
		return false, nil
	})
	if errors.Is(err, machine.ErrMoved) {
		return nil
	}
	return err
}
