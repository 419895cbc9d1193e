package host

import (
	"cmp"
	"context"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/wire"
)

// This file feeds a term with the revisions of the pending keys: from memory if this replica has written them,
// and otherwise from the bucket.

// bulkFrom is the number of revisions in one read from which the rest is worth a consumer.
const bulkFrom = 500

// follow adds each revision of a pending key to the index, in order, until ctx ends.
func (t *term) follow(ctx context.Context) {
	var after, searched uint64 // a read has found nothing between the two
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for searchedAt := (time.Time{}); ctx.Err() == nil && !t.wasReset(); {
		own, through, resume := t.ownWrites.Take(after)
		t.observe(own, isCurrent)
		after = through

		last := max(t.bucket.LastPoll().Last, t.ownWrites.LastKey())
		if last > max(after, searched) || time.Since(searchedAt) > idleRescan {
			revisions, err := t.readAfter(ctx, custom.PendingKeys, after, cmp.Or(resume, last))
			if len(revisions) > 0 {
				t.observe(revisions, isCurrent)
				after = revisions[len(revisions)-1].Revision
				if len(revisions) >= bulkFrom {
					after = t.loadInBulk(ctx, after, cmp.Or(resume, last))
				}
				if after >= last {
					t.caughtUp()
				}
				continue
			}
			if err == nil {
				searched, searchedAt = last, time.Now()
			}
		}
		if last <= max(after, searched) {
			t.caughtUp()
		}

		select {
		case <-ctx.Done():
		case <-t.wake:
		case <-tick.C:
		}
	}
}

// caughtUp records that the index has all keys that this replica knows of.
func (t *term) caughtUp() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isLoaded, t.countedTo = true, t.now()
	t.load.Store(t.index.Load())
}

// freshness says whether revisions may come from a follower that lags.
type freshness bool

const isCurrent, mayBeStale freshness = true, false

func (t *term) observe(revisions []wire.Revision, f freshness) {
	if len(revisions) == 0 {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range revisions {
		if r.Marker {
			t.index.AddMarker(r)
		} else {
			t.add(r, f)
		}
	}
	t.activeAt, t.countedTo = time.Now(), revisions[len(revisions)-1].Time
}

// defersPurges reports whether purges should wait for a load in bulk. After each purge, JetStream counts all
// keys again for each of the load's consumers.
func (h *host) defersPurges() bool {
	m := h.space.latest.Load()
	hasSpace := m != nil && (m.ceiling == 0 || m.Bucket.Bytes < m.ceiling*2/3)
	return hasSpace && time.Now().UnixMilli() < h.bulkUntil.Load()
}

// loadInBulk has the registry read the revisions from after to about end, which costs a fraction of single
// reads. It returns the last one that it got. It gives up at any error, because single reads can do the rest.
func (t *term) loadInBulk(ctx context.Context, after, end uint64) uint64 {
	for after+bulkFrom < end && time.Now().After(t.nextBulk) && !t.wasReset() {
		began := time.Now()
		t.bulkUntil.Store(began.Add(2 * pageTimeout).UnixMilli())

		var page custom.EventPage
		asking, cancel := context.WithTimeout(ctx, pageTimeout)
		err := t.askRegistry(asking, custom.EventsSubject(t.def.Name, t.def.Name), custom.EventQuery{PendingAfter: &after}, &page)
		cancel()
		if err != nil || len(page.Pending) == 0 {
			t.nextBulk = time.Now().Add(idleRescan)
			break
		}

		revisions := make([]wire.Revision, len(page.Pending))
		for i, r := range page.Pending {
			revisions[i] = wire.Revision{Key: r.Key, Revision: r.Revision, Time: r.Time, Value: r.Value, Marker: r.Marker}
		}
		t.observe(revisions, mayBeStale)
		after = revisions[len(revisions)-1].Revision

		ctxtime.Sleep(ctx, 2*time.Since(began)) // the work that is loaded needs the CPU too
	}
	return after
}
