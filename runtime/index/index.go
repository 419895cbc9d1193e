// Package index keeps a caller's in-memory view of a large KV bucket up to date. Start with [New]
// and [Index.Sync].
//
// A watch costs the server one delivery per write and per watching process. An Index has no
// standing consumer, so it adds no cost to writes. Instead it catches up in passes: on demand, and
// in the background, where passes are rare while the bucket is busy. A pass reads the revisions
// written since the previous pass, or the last revision of every key if that is less work.
package index

import (
	"context"
	"sync"
	"time"

	"muster/runtime/store"
	"muster/wire"
)

// Source is a bucket that can be read in sequence order. It is an optional extension of
// [store.Log]: without it, every pass reads every key.
type Source interface {
	// Extent requests the bucket's current state from the stream leader. If count is true it also
	// fills in [Extent.Keys], which costs the server time for every key.
	Extent(ctx context.Context, count bool) (Extent, error)
	// LastExtent returns an Extent with only Era, Last and Asked set. It sends no request: the
	// values come from the Source's own periodic poll of the stream.
	LastExtent() (Extent, error)
	// Next reads from the leader the first revision of any key with a sequence above after. The
	// result has Revision 0 if there is none.
	Next(ctx context.Context, after uint64) (wire.Revision, error)
	// Scan passes the revisions with a sequence above after to handle, in order and in batches. If
	// after is 0, it reads only the last revision of each key. extent sizes the batches and
	// timeouts. A lagging follower may serve the scan, so it can end before extent.Last.
	Scan(ctx context.Context, after uint64, extent Extent, handle func([]wire.Revision)) error
}

// Extent is the position and size of a bucket's stream.
type Extent struct {
	Era      Era
	Last     uint64 // last sequence
	Messages uint64
	Bytes    uint64
	Subjects int       // keys, plus internal entries such as idempotency records
	Keys     int       // keys, including those with a delete marker; set only if counting was requested
	Asked    time.Time // when the request was sent
}

// Era identifies one continuous history of a bucket. It changes whenever the bucket may have been
// recreated or lost its newest revisions. Revision numbers from different eras are not comparable.
type Era struct {
	Made int64 // creation time of the stream, in Unix nanoseconds
	// counts of NATS connects and disconnects (Links), and of detected recreations or data losses
	// (Past)
	Links, Past uint64
}

// Index reports the changes of one bucket to a callback.
type Index struct {
	// AtRest is the bucket's expected background write rate, in writes per second. Writes up to
	// this rate do not count towards the bucket being busy. Set it before calling Run.
	AtRest uint64

	syncer syncer // executes a pass; used by one pass at a time

	mu      sync.Mutex
	running bool   // the runPasses goroutine is active
	next    *pass  // the pass that has been requested but has not started; nil if there is none
	synced  Extent // the position that the last successful pass reached
	lastErr error  // the result of the last pass
}

// pass is the outcome of one catch-up. err is valid once done is closed.
type pass struct {
	done chan struct{}
	err  error
}

// New returns an index that calls onChange for each changed key. Calls are never concurrent. For a
// removed key, the revision is [wire.Revision.Absent].
func New(log store.Log, onChange func(wire.Revision)) *Index {
	source, _ := log.(Source)
	return &Index{syncer: syncer{log: log, source: source, onChange: onChange, keys: map[string]entry{}}}
}

// Sync returns nil once every change stored before the call has been passed to the callback, or the
// error of the pass that failed to read them. Concurrent callers share a pass. If ctx is done
// first, Sync returns an error and the pass continues.
func (x *Index) Sync(ctx context.Context) error {
	x.mu.Lock()
	if x.next == nil {
		x.next = &pass{done: make(chan struct{})}
	}
	p := x.next
	if !x.running {
		x.running = true
		go x.runPasses()
	}
	x.mu.Unlock()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return wire.Errorf(wire.DeadlineExceeded, "this replica is still reading bucket %s; try again", x.syncer.log.Bucket()).
			With("outcome", wire.NotApplied)
	}
}

// runPasses runs passes until no more are requested.
func (x *Index) runPasses() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for x.next != nil {
		p, start := x.next, time.Now()
		x.next = nil
		x.mu.Unlock()
		extent, err := x.syncer.sync(context.Background()) // each request has its own timeout
		x.mu.Lock()
		if x.lastErr = err; err == nil {
			x.synced = extent
		} else if x.next != nil && time.Since(start) > time.Second {
			// Also fail the callers that wait for the next pass, which would probably fail as
			// slowly.
			x.next.finish(err)
			x.next = nil
		}
		p.finish(err)
	}
	x.running = false
}

func (p *pass) finish(err error) {
	p.err = err
	close(p.done)
}

// AsOf returns the time up to which all changes have been passed to the callback, and the error of
// the last pass. The time is zero until a pass has succeeded.
func (x *Index) AsOf() (time.Time, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.synced.Asked, x.lastErr
}

// Timing of background passes.
const (
	checkInterval     = 500 * time.Millisecond // how often Run checks whether a pass is due
	quietPassInterval = 3 * time.Second        // time between passes while the bucket is not busy
	busyPassInterval  = 30 * time.Second       // time between passes while it is busy; more would slow down its writers
	busyThreshold     = 250                    // a bucket is busy above this many revisions per checkInterval
)

// Run catches up in the background until ctx is done, so that Sync has little left to read. Once it
// has caught up, it sends no requests while the bucket is unchanged. It returns immediately if the
// bucket is not a [Source].
func (x *Index) Run(ctx context.Context) {
	source := x.syncer.source
	if source == nil {
		return
	}
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	var previous Extent
	for {
		if current, err := source.LastExtent(); err == nil && current.Asked.After(previous.Asked) {
			if x.passDue(previous, current) {
				_ = x.Sync(ctx) // AsOf reports the error
			}
			previous = current
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// passDue reports whether a background pass should start, given two consecutive results of
// LastExtent. If nothing was written since the last pass, it returns false and advances the time
// that AsOf returns.
func (x *Index) passDue(previous, current Extent) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	sinceSync := current.Asked.Sub(x.synced.Asked)
	threshold := uint64(busyThreshold)
	// After a failed Scan, a pass needs one request for each revision. That is costly, so even the
	// writes within AtRest then count towards the bucket being busy.
	if !x.syncer.scanFailed.Load() {
		threshold += x.AtRest / uint64(time.Second/checkInterval)
	}
	switch {
	case current.Era != x.synced.Era || x.lastErr != nil:
		return true
	case current.Last == x.synced.Last && sinceSync > 0:
		x.synced.Asked = current.Asked
		return false
	case current.Last-previous.Last > threshold:
		return sinceSync >= busyPassInterval
	}
	return sinceSync >= quietPassInterval
}
