package store

import (
	"context"
	"strconv"
	"sync"
	"time"

	"muster/wire"
)

// Limits on the concurrent reads and the memory of one call to [ReadAhead].
const (
	maxPrefetchReads = 32
	maxPrefetchBytes = 4 << 20
)

// ReadAhead concurrently prefetches the history of a key from log, for a caller that is about to
// walk that history backwards with [Before]. It reads the revisions of last.Key whose numbers are at
// least first and below last.Revision. The returned log serves those revisions from memory.
// Prefetching is best effort: any revision that was not prefetched is read from log on demand.
func ReadAhead(ctx context.Context, log Log, first uint64, last Revision) Log {
	// Skip prefetching if the longest possible history, KeptRevisions values the size of
	// last.Value, would exceed the memory limit.
	if first == 0 || len(last.Value)*KeptRevisions > maxPrefetchBytes {
		return log
	}
	p := &prefetchedLog{Log: log, key: last.Key, revisions: map[uint64]Revision{}, slots: make(chan struct{}, maxPrefetchReads)}
	ctx, cancel := withAttemptTimeout(ctx, log)
	defer cancel()
	p.fetchRange(ctx, first-1, previousOf(last))
	p.wg.Wait()
	return p
}

// prefetchedLog is a [Log] that holds some revisions of one key in memory.
type prefetchedLog struct {
	Log
	key   string
	slots chan struct{} // semaphore that limits the number of fetching goroutines
	wg    sync.WaitGroup

	mu        sync.Mutex // guards the fields below until ReadAhead returns; they are read-only afterwards
	revisions map[uint64]Revision
	bytes     int // total size of the values in revisions
}

// Delay implements [delayReporter] by forwarding to the wrapped log, so that reads through p get
// the same timeouts as reads of that log.
func (p *prefetchedLog) Delay() time.Duration { return delayOf(p.Log) }

// fetchRange reads each revision of the key in the range (after, upTo] once. All keys of the bucket
// draw their revision numbers from one sequence, so the key's numbers are not known in advance.
// fetchRange therefore bisects: it reads r, the key's first revision above the midpoint, recurses
// into the range above r, and continues with the range that ends at r's predecessor.
func (p *prefetchedLog) fetchRange(ctx context.Context, after, upTo uint64) {
	for after < upTo {
		r, err := p.After(ctx, p.key, after+(upTo-after)/2)
		if err != nil || r.Revision == 0 || r.Revision > upTo || !p.add(r) {
			return
		}
		select {
		case p.slots <- struct{}{}:
			end := upTo
			p.wg.Go(func() { p.fetchRange(ctx, r.Revision, end); <-p.slots })
		default:
			p.fetchRange(ctx, r.Revision, upTo)
		}
		upTo = previousOf(r)
	}
}

// add stores r and reports whether there is space for more revisions.
func (p *prefetchedLog) add(r Revision) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revisions[r.Revision] = r
	p.bytes += len(r.Value)
	return p.bytes < maxPrefetchBytes
}

// At implements [Log].
func (p *prefetchedLog) At(ctx context.Context, revision uint64) (Revision, error) {
	if r, ok := p.revisions[revision]; ok {
		return r, nil
	}
	return p.Log.At(ctx, revision)
}

// previousOf returns the preceding revision of r's key, as recorded in r's headers. It returns 0 if
// r has no predecessor or the header is missing or invalid.
func previousOf(r Revision) uint64 {
	previous, err := strconv.ParseUint(r.First(wire.HeaderCEPrevious), 10, 64)
	if err != nil || previous >= r.Revision {
		return 0
	}
	return previous
}
