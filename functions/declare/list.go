package declare

import (
	"cmp"
	"context"
	"slices"
	"time"

	"muster/functions/declare/census"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file implements the paginated list of hives.

const (
	// maxListEntrySize is an upper bound on the encoded size of one hive in a list reply, in bytes.
	maxListEntrySize = 200
	// listFallbackDelay is how long list waits for the index before it also reads the page directly.
	listFallbackDelay = time.Second
)

// list implements the declare.list request, which returns one page of the hives that have a declaration,
// optionally selected by labels. The page reflects every write that was acknowledged before the request.
//
// The page normally comes from the in-memory index, after Sync has waited for the index to catch up with
// the KV buckets of declarations and labels. After a start or reconnect, catching up means reading the
// whole fleet. So if the index is slow and the request has no label selector, list also reads the page
// directly from the bucket of declarations, and returns the result that is ready first.
func (fi *fleetIndex) list(ctx context.Context, r *spec.Request[wire.HiveQuery]) (any, error) {
	q := r.Body
	// 1 is the number of names in a key: only the hive's
	limit, err := spec.CheckPage(wire.Page{After: q.After, Limit: q.Limit}, 1)
	if err := cmp.Or(err, checkSelect(q.Select)); err != nil {
		return nil, err
	}
	limit = min(limit, fi.deps.Wanted.MaxValue()/maxListEntrySize) // the reply must fit in one NATS message
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	fallback := make(chan wire.Hives, 1)
	if len(q.Select) == 0 {
		defer time.AfterFunc(deadlineShare(ctx, 4, listFallbackDelay), func() {
			if page, err := fi.readPage(ctx, q.After, limit); err == nil { // on error, keep waiting for the index
				fallback <- page
				cancel() // interrupts Sync below
			}
		}).Stop()
	}
	// Wait for the index of declarations and, if there is a selector, for the index of labels.
	for _, idx := range fi.withLabels(len(q.Select) > 0, fi.declarations) {
		if err := idx.Sync(ctx); len(fallback) > 0 {
			return <-fallback, nil
		} else if err != nil {
			return nil, err
		}
	}
	return fi.census.List(q.Select, q.After, limit), nil
}

// readPage reads one page of hives directly from the bucket of declarations, and formats it through
// a temporary index. The keys of removed hives count towards limit, so the page may be shorter than
// limit.
func (fi *fleetIndex) readPage(ctx context.Context, after string, limit int) (wire.Hives, error) {
	keys, err := fi.deps.Wanted.Keys(ctx)
	if err != nil {
		return wire.Hives{}, err
	}
	keys, next := spec.CutPage(slices.DeleteFunc(keys, func(key string) bool { return !wire.ValidName(key) }), after, limit)
	var pageCensus census.Census
	_, err = parallel.Map(ctx, keys, func(ctx context.Context, hive string) (struct{}, error) {
		r, err := store.Read(ctx, fi.deps.Wanted, hive)
		if err == nil {
			pageCensus.Declare(r, toCensusDeclaration(r.Value, needsCache{}))
		}
		return struct{}{}, err
	})
	if err != nil {
		return wire.Hives{}, err
	}
	return wire.Hives{Hives: pageCensus.List(nil, "", limit).Hives, Next: next}, nil
}

// deadlineShare returns 1/parts of the time until ctx's deadline, but at most limit.
func deadlineShare(ctx context.Context, parts int, limit time.Duration) time.Duration {
	if end, hasDeadline := ctx.Deadline(); hasDeadline {
		return min(limit, time.Until(end)/time.Duration(parts))
	}
	return limit
}

// checkSelect validates a label selector.
func checkSelect(labels map[string]string) error {
	if len(labels) > wire.LabelsMax {
		return wire.Invalid("select", "select has %d labels, but a hive can have at most %d", len(labels), wire.LabelsMax)
	}
	return checkLabelNames("select", labels)
}
