package store

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// Size limits of one atomic batch. The NATS server accepts at most 1,000 messages per batch.
const (
	maxBatchEntries = 900
	maxBatchBytes   = 2 << 20
)

// maxConcurrentBatches is the most batches that are in flight at once. With two, the next batch is
// sent while the server stores the previous one.
const maxConcurrentBatches = 2

// batcher sends atomic writes to a bucket. A write with a single entry is sent directly. A write
// with several entries needs a JetStream atomic batch, which takes about 2 ms on a single server
// regardless of its size. Waiting writes are therefore combined into one batch, up to its size
// limits, even if they are for different keys.
type batcher struct {
	log Log // the KV bucket, not a logger

	mu      sync.Mutex
	waiting []submission
	running int // number of goroutines executing run
}

// submission is a queued write whose entries must be stored together.
type submission struct {
	entries  []Entry
	callback func(revision uint64, err error)
}

// write stores entries atomically and returns the revision of the last entry.
func (b *batcher) write(entries []Entry) (uint64, error) {
	if len(entries) == 1 {
		return b.send(entries)
	}
	return wait(func(callback func(uint64, error)) { b.submit(entries, callback) })
}

// submit is the asynchronous form of write. It returns immediately and passes the outcome to
// callback, which runs on a shared goroutine and must not block.
func (b *batcher) submit(entries []Entry, callback func(revision uint64, err error)) {
	if len(entries) == 1 {
		b.log.Send(entries[0], callback)
		return
	}
	b.mu.Lock()
	b.waiting = append(b.waiting, submission{entries, callback})
	start := b.running < maxConcurrentBatches
	if start {
		b.running++
	}
	b.mu.Unlock()
	if start {
		go b.run()
	}
}

// run sends the waiting submissions in batches until none are left.
func (b *batcher) run() {
	for {
		b.mu.Lock()
		if len(b.waiting) == 0 {
			b.running--
			b.mu.Unlock()
			return
		}
		n, entries, bytes := 0, 0, 0
		for ; n < len(b.waiting); n++ {
			entries += len(b.waiting[n].entries)
			for _, e := range b.waiting[n].entries {
				bytes += len(e.Value)
			}
			if n > 0 && (entries > maxBatchEntries || bytes > maxBatchBytes) {
				break
			}
		}
		subs := slices.Clone(b.waiting[:n])
		b.waiting = append([]submission(nil), b.waiting[n:]...)
		b.mu.Unlock()
		b.sendCombined(subs)
	}
}

// sendCombined writes subs as one batch. If the batch is rejected with a conflict (a key is not at
// the expected revision) or a permanent error, it retries each half separately, so that only the
// offending submissions fail.
func (b *batcher) sendCombined(subs []submission) {
	var all []Entry
	for _, sub := range subs {
		all = append(all, sub.entries...)
	}
	last, err := b.send(all)
	if _, conflict := errors.AsType[*Conflict](err); (conflict || isFinal(err)) && len(subs) > 1 {
		b.sendCombined(subs[:len(subs)/2])
		b.sendCombined(subs[len(subs)/2:])
		return
	}
	go func() { // so that the callbacks do not delay the next batch
		remaining := len(all) // revisions in a batch are consecutive, so count back from the last
		for _, sub := range subs {
			remaining -= len(sub.entries)
			sub.callback(last-uint64(remaining), err) // the revision is meaningless if err is not nil
		}
	}()
}

// send writes entries to the bucket atomically, in one attempt, and returns the last revision.
func (b *batcher) send(entries []Entry) (uint64, error) {
	ctx, cancel := withAttemptTimeout(context.Background(), b.log)
	defer cancel()
	return b.log.Write(ctx, entries)
}
