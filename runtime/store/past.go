package store

import (
	"context"
	"strconv"
	"sync"
	"time"

	"muster/wire"
)

// What one reader of a key's past may have under way, and keep.
const (
	aheadReads = 32
	aheadBytes = 4 << 20
)

// ReadAhead reads many of a key's revisions before last at once, back to the one numbered first, for who is about to go through them
// with [Before]. It returns a log that has them at hand. What was not read, for whatever reason, is asked for when it is needed.
func ReadAhead(ctx context.Context, log Log, first uint64, last Revision) Log {
	if first == 0 || len(last.Value)*KeptRevisions > aheadBytes {
		return log
	}
	p := &past{Log: log, key: last.Key, read: map[uint64]Revision{}, turns: make(chan struct{}, aheadReads)}
	ctx, cancel := withAttemptTimeout(ctx, log)
	defer cancel()
	p.span(ctx, first-1, previousOf(last))
	p.all.Wait()
	return p
}

// past is a log with some revisions of one key at hand.
type past struct {
	Log
	key   string
	turns chan struct{}
	all   sync.WaitGroup

	mu    sync.Mutex
	read  map[uint64]Revision
	bytes int
}

// Delay implements [delayed].
func (p *past) Delay() time.Duration { return delayOf(p.Log) }

// span reads the revisions behind one number and up to another, each once. That in the middle names the one before it, where the lower half ends.
func (p *past) span(ctx context.Context, behind, upTo uint64) {
	for behind < upTo {
		r, err := p.After(ctx, p.key, behind+(upTo-behind)/2)
		if err != nil || r.Revision == 0 || r.Revision > upTo || !p.keep(r) {
			return
		}
		select {
		case p.turns <- struct{}{}:
			end := upTo
			p.all.Go(func() { p.span(ctx, r.Revision, end); <-p.turns })
		default:
			p.span(ctx, r.Revision, upTo)
		}
		upTo = previousOf(r)
	}
}

// keep tells whether there is room for more.
func (p *past) keep(r Revision) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.read[r.Revision] = r
	p.bytes += len(r.Value)
	return p.bytes < aheadBytes
}

// At implements [Log].
func (p *past) At(ctx context.Context, revision uint64) (Revision, error) {
	if r, ok := p.read[revision]; ok {
		return r, nil
	}
	return p.Log.At(ctx, revision)
}

// previousOf is the revision of its key that one says it followed; 0 when it does not say, or there was none.
func previousOf(r Revision) uint64 {
	previous, err := strconv.ParseUint(r.First(wire.HeaderCEPrevious), 10, 64)
	if err != nil || previous >= r.Revision {
		return 0
	}
	return previous
}
