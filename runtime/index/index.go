// Package index keeps somebody's memory of a large bucket up to date. Start with [New] and [Index.Sync].
//
// A mirror hears every revision, so each write costs a delivery to each replica. An index hears nothing. It catches up in passes:
// when it is asked to, and by itself while the bucket is calm. A pass reads what was written since the last one, or the last revision of
// each key where those are fewer.
package index

import (
	"context"
	"sync"
	"time"

	"muster/runtime/store"
	"muster/wire"
)

// Source is a bucket that can be read in order. Of a [store.Log] that is none, every pass reads every key.
type Source interface {
	// Extent asks the leader where the bucket ends. Counting its keys takes the server time for each.
	Extent(ctx context.Context, count bool) (Extent, error)
	// LastExtent tells Era, Last and Asked as they were last seen, and asks nobody.
	LastExtent() (Extent, error)
	// Next reads from the leader the first revision of any key behind one; Revision 0 when there is none.
	Next(ctx context.Context, after uint64) (wire.Revision, error)
	// Scan reads in order what is behind a revision; behind 0, the last revision of each key. It may be served by a follower, and so
	// end before the extent does.
	Scan(ctx context.Context, after uint64, of Extent, take func([]wire.Revision)) error
}

// Extent is how far a bucket reaches.
type Extent struct {
	Era      Era
	Last     uint64 // revision
	Messages uint64
	Bytes    uint64
	Subjects int // keys and memos
	Keys     int // markers included; only when they were counted
	Asked    time.Time
}

// Era is another one whenever the bucket may have lost its end or was made anew, so that revisions may mean something else.
type Era struct {
	Made        int64
	Links, Past uint64
}

// Index is what is known of one bucket.
type Index struct {
	// AtRest is how many writes a second the bucket may get while nothing happens. They do not make it busy. Set it before Run.
	AtRest uint64

	reader reader // of the pass under way

	mu      sync.Mutex
	running bool
	next    *pass  // that has not begun; nil when nobody waits for one
	reached Extent // by the last pass that succeeded
	failed  error  // of the last pass
}

type pass struct {
	done chan struct{}
	err  error
}

// New makes an index that tells take of each key that has changed, one call at a time. What is gone is [wire.Revision.Absent].
func New(log store.Log, take func(wire.Revision)) *Index {
	source, _ := log.(Source)
	return &Index{reader: reader{log: log, source: source, take: take, keys: map[string]entry{}}}
}

// Sync returns once all was taken that was stored before the call. Those who call together share a pass, which goes on when ctx ends.
func (x *Index) Sync(ctx context.Context) error {
	x.mu.Lock()
	if x.next == nil {
		x.next = &pass{done: make(chan struct{})}
	}
	p := x.next
	if !x.running {
		x.running = true
		go x.run()
	}
	x.mu.Unlock()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return wire.Errorf(wire.DeadlineExceeded, "this replica is still reading bucket %s; ask again", x.reader.log.Bucket()).
			With("outcome", wire.NotApplied)
	}
}

// run makes passes until nobody waits for one.
func (x *Index) run() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for x.next != nil {
		p, began := x.next, time.Now()
		x.next = nil
		x.mu.Unlock()
		reached, err := x.reader.pass(context.Background()) // each of its calls has a limit
		x.mu.Lock()
		if x.failed = err; err == nil {
			x.reached = reached
		} else if x.next != nil && time.Since(began) > time.Second { // they would wait as long again to hear the same
			x.next.end(err)
			x.next = nil
		}
		p.end(err)
	}
	x.running = false
}

func (p *pass) end(err error) {
	p.err = err
	close(p.done)
}

// AsOf tells until when all is known, zero before the first pass has ended, and why the last pass failed.
func (x *Index) AsOf() (time.Time, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.reached.Asked, x.failed
}

// How an index keeps up while nobody asks.
const (
	lookEvery = 500 * time.Millisecond
	calmEvery = 3 * time.Second  // between passes
	busyEvery = 30 * time.Second // and while writers would notice them
	busyFrom  = 250              // revisions from one look to the next
)

// Run keeps the next Sync short, until ctx ends. While nothing is written it sends nothing.
func (x *Index) Run(ctx context.Context) {
	source := x.reader.source
	if source == nil {
		return
	}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	var before Extent
	for {
		if now, err := source.LastExtent(); err == nil && now.Asked.After(before.Asked) {
			if x.due(before, now) {
				_ = x.Sync(ctx) // AsOf tells
			}
			before = now
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// due tells by two looks at the bucket whether it is time for a pass.
func (x *Index) due(before, now Extent) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	age := now.Asked.Sub(x.reached.Asked)
	busy := uint64(busyFrom)
	if !x.reader.crawls.Load() {
		busy += x.AtRest / uint64(time.Second/lookEvery)
	}
	switch {
	case now.Era != x.reached.Era || x.failed != nil:
		return true
	case now.Last == x.reached.Last && age > 0:
		x.reached.Asked = now.Asked
		return false
	case now.Last-before.Last > busy:
		return age >= busyEvery
	}
	return age >= calmEvery
}
