package events

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// progress records how far the events stream has copied the revisions of one KV bucket. Writers consult
// progress so that they do not evict a revision from the bucket's history before it is copied. A report
// is the source's position according to the events stream's info, which this process polls.
type progress struct {
	copied  atomic.Uint64 // every revision up to this sequence has been copied; unsourced if the bucket is no source
	era     atomic.Uint64 // incremented when copied is reset or moves backwards, so that readers discard earlier values
	lastSeq atomic.Uint64 // the highest sequence that this process has seen in the bucket

	mu            sync.Mutex
	streamCreated time.Time    // creation time of the events stream that copied refers to
	requestedAt   time.Time    // when the latest applied report was requested
	checkpoints   []checkpoint // input of estimate, oldest first
	estimated     uint64       // the latest result of estimate

	// After a bucket is recreated, the events stream keeps reporting its position in the old bucket
	// until the server detects the change.
	oldBucketSeq uint64 // that outdated position; 0 once the stream reports another
	floor        uint64 // lower bound for copied: the new bucket's last sequence when it was detected
}

// unsourced is the value of progress.copied for a bucket that no stream copies, so that writers
// never wait.
const unsourced = math.MaxUint64

// checkpoint records that the bucket had reached a sequence at a local time.
type checkpoint struct {
	seq uint64
	at  time.Time
}

const (
	// maxEstimateLag is the largest source lag, in messages, at which estimate advances. An
	// estimate can be too high by this many revisions. The bucket retains more revisions per key
	// than that, so the error does not cause an uncopied revision to be evicted.
	maxEstimateLag = 100

	// estimateSlack is how long after the source's last activity a checkpoint may have been taken
	// and still count as copied. This process may learn of a revision later than the events stream
	// does.
	estimateSlack = 20 * time.Millisecond

	maxCheckpoints = 64
)

// observe records that the bucket has reached seq.
func (p *progress) observe(seq uint64) {
	for {
		last := p.lastSeq.Load()
		if seq <= last || p.lastSeq.CompareAndSwap(last, seq) {
			return
		}
	}
}

// addCheckpoint records the bucket's last known sequence. It is called before each request for the
// events stream's info.
func (p *progress) addCheckpoint(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, n := checkpoint{p.lastSeq.Load(), now}, len(p.checkpoints)
	switch {
	case n > 0 && p.checkpoints[n-1].seq == c.seq:
	case n == maxCheckpoints:
		p.checkpoints[n-1] = c
	default:
		p.checkpoints = append(p.checkpoints, c)
	}
}

// estimate returns how far the bucket has been copied, for servers too old to report the source's
// position. If the source's lag is at most maxEstimateLag, every revision that existed at the
// source's last activity counts as copied; otherwise the previous estimate is kept. requestedAt is
// when the source's info was requested, and source.Active is the time since that activity, or
// negative if there was none.
func (p *progress) estimate(requestedAt time.Time, source *sourceInfo) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if source.Active < 0 || source.Lag > maxEstimateLag {
		return p.estimated
	}
	lastActive := requestedAt.Add(estimateSlack - time.Duration(source.Active))
	for len(p.checkpoints) > 0 && !p.checkpoints[0].at.After(lastActive) {
		p.estimated, p.checkpoints = p.checkpoints[0].seq, p.checkpoints[1:]
	}
	return p.estimated
}

// setUnsourced records that no stream copies the bucket.
func (p *progress) setUnsourced() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streamCreated, p.oldBucketSeq, p.floor = time.Time{}, 0, 0
	p.copied.Store(unsourced)
	p.era.Add(1)
}

// setSourced records that the events stream copies the bucket but has not reported how far.
func (p *progress) setSourced() { p.copied.CompareAndSwap(unsourced, 0) }

// update applies a report that the events stream, created at streamCreated, has copied the bucket up
// to seq. A report that was requested before the latest applied one is ignored.
func (p *progress) update(seq uint64, streamCreated, requestedAt time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if requestedAt.Before(p.requestedAt) {
		return
	}
	newStream := !streamCreated.Equal(p.streamCreated)
	p.requestedAt, p.streamCreated = requestedAt, streamCreated
	if newStream {
		p.oldBucketSeq, p.floor = 0, 0
	}
	if seq == p.oldBucketSeq { // the report still refers to the old bucket
		seq = 0
	} else {
		p.oldBucketSeq = 0
	}
	seq = max(seq, p.floor)
	if previous := p.copied.Swap(seq); seq < previous || newStream {
		p.era.Add(1)
	}
}

// bucketRecreated records that the bucket, which had been copied up to oldSeq, was replaced by a
// new one that ends at lastSeq. The server will detect that and copy the new bucket from its start.
// The revisions up to lastSeq count as copied already, so that writers do not wait for them
// meanwhile.
func (p *progress) bucketRecreated(oldSeq, lastSeq uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.oldBucketSeq == oldSeq && lastSeq >= p.floor { // already recorded
		return
	}
	p.oldBucketSeq, p.floor, p.checkpoints, p.estimated = oldSeq, lastSeq, nil, 0
	p.lastSeq.Store(lastSeq)
	p.copied.Store(lastSeq)
	p.era.Add(1)
}

// awaitingRestart reports whether the bucket was recreated and the events stream has not yet started
// to copy the new one.
func (p *progress) awaitingRestart() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.oldBucketSeq != 0
}
