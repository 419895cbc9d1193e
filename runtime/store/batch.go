package store

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"muster/runtime/store/internal/pacer"
	"muster/wire"
)

// replicatedLog is an optional interface of a [Log].
type replicatedLog interface {
	// Replicated reports whether the bucket is stored on several servers and accepts atomic batches.
	Replicated() bool
}

// batcher sends all writes of a store to its bucket. Package pacer decides when a write is sent, and
// which other writes share its atomic batch.
type batcher struct {
	log       Log         // the KV bucket, not a logger
	scheduled atomic.Bool // a goroutine is about to call dispatch

	mu     sync.Mutex
	queue  pacer.Queue[*submission]
	timer  *time.Timer // calls dispatch when a batch that is being held back becomes due
	wakeAt time.Time   // when timer fires
}

type flight = pacer.Flight[*submission]

// submission is a write whose entries must be stored together.
type submission struct {
	entries   []Entry
	alone     bool      // never combine it with other writes
	eventless bool      // see [pacer.Write]
	mayBlock  bool      // use [Log.Write], which may wait for the bucket to accept writes, instead of [Log.Send]
	deadline  time.Time // the latest deadline of its callers; zero if one of them has none
	urgent    bool      // it replaces a submission whose turn had come
	owner     submitter // may be nil
	// callback receives the revision of the last entry, or an error. It runs on a shared goroutine
	// and must not block.
	callback func(revision uint64, err error)
}

// submitter is notified of the progress of its submission.
type submitter interface {
	throttled()        // the submission has to wait because the server is overloaded
	beforeSend() error // called right before each send; an error fails the submission instead
}

// Limits on the time that a submission waits for its turn. With a deadline, it waits for half of the
// remaining time, so that the write itself can still finish.
const (
	minQueueWait     = 100 * time.Millisecond
	defaultQueueWait = 2 * time.Second
)

// write is the blocking form of submit.
func (b *batcher) write(sub *submission) (uint64, error) {
	return wait(func(callback func(uint64, error)) {
		sub.mayBlock, sub.callback = true, callback
		b.submit(sub)
	})
}

// submit queues sub and returns without waiting.
func (b *batcher) submit(sub *submission) {
	now, maxWait := time.Now(), defaultQueueWait
	if !sub.deadline.IsZero() {
		maxWait = max(sub.deadline.Sub(now)/2, minQueueWait)
	}
	w := pacer.Write[*submission]{Item: sub, Entries: len(sub.entries), Alone: sub.alone, Eventless: sub.eventless, Urgent: sub.urgent, Queued: now, Expires: now.Add(maxWait)}
	for _, e := range sub.entries {
		w.Bytes += len(e.Value)
	}
	b.mu.Lock()
	b.queue.Replicated = b.isReplicated()
	if b.queue.Add(w) && sub.owner != nil {
		sub.owner.throttled()
	}
	b.mu.Unlock()
	if len(sub.entries) == 1 {
		b.dispatch()
	} else if !b.scheduled.Swap(true) {
		// A batch is costly however small it is, so let the requests that have already arrived join it.
		go func() {
			b.scheduled.Store(false)
			b.dispatch()
		}()
	}
}

func (b *batcher) isReplicated() bool {
	log, ok := b.log.(replicatedLog)
	return ok && log.Replicated()
}

// addReads counts a read that begins (1) or ends (-1), and whose document is about to be written.
func (b *batcher) addReads(n int) {
	b.mu.Lock()
	b.queue.Reads += n
	isLast := b.queue.Reads == 0
	b.mu.Unlock()

	if isLast {
		b.dispatch()
	}
}

// dispatch fails the submissions that have waited too long, and sends those that are due.
func (b *batcher) dispatch() {
	for {
		b.mu.Lock()
		now := time.Now()
		if w, ok := b.queue.Expired(now); ok {
			overloaded := b.queue.StoredSince(w.Queued)
			b.mu.Unlock()
			err := errThrottled()
			if !overloaded {
				err = unavailableError(b.log, errors.New("earlier writes were not acknowledged"))
			}
			w.Item.callback(0, err)
			continue
		}
		f, ok := b.queue.Next(now)
		if !ok {
			b.setTimer(now)
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		b.send(f)
	}
}

// errThrottled is the error for a write that waited too long for an overloaded server.
func errThrottled() *wire.Error {
	return wire.Errorf(wire.Busy, "writes arrive faster than JetStream can store them; try again").With("outcome", wire.NotApplied)
}

// setTimer schedules a dispatch for the batch that is being held back, if any. b.mu must be held.
func (b *batcher) setTimer(now time.Time) {
	at, held := b.queue.WakeAt(now)
	if !held || at.Equal(b.wakeAt) {
		return
	}
	if b.wakeAt = at; b.timer == nil {
		b.timer = time.AfterFunc(at.Sub(now), b.dispatch)
	} else {
		b.timer.Reset(at.Sub(now))
	}
}

// send sends f without blocking. It first drops the submissions that must no longer be sent.
func (b *batcher) send(f flight) {
	subs := make([]*submission, 0, len(f.Writes))
	for i, w := range f.Writes {
		if w.Item.owner != nil {
			if err := w.Item.owner.beforeSend(); err != nil {
				f.Writes[i].Item = droppedSubmission
				w.Item.callback(0, err)
				continue
			}
		}
		if w.Item != droppedSubmission {
			subs = append(subs, w.Item)
		}
	}
	switch {
	case len(subs) == 0:
		b.finish(f, nil, 0, errAbandoned)
	case len(subs) == 1 && len(subs[0].entries) == 1 && !subs[0].mayBlock:
		b.log.Send(subs[0].entries[0], func(last uint64, err error) { b.finish(f, subs, last, err) })
	default:
		go func() {
			ctx, cancel := withAttemptTimeout(context.Background(), b.log)
			defer cancel()
			var entries []Entry
			for _, sub := range subs {
				entries = append(entries, sub.entries...)
			}
			last, err := b.log.Write(ctx, entries)
			b.finish(f, subs, last, err)
		}()
	}
}

// droppedSubmission replaces a submission in its flight once its callback has been called.
var droppedSubmission = &submission{}

// finish handles the reply to f, of which subs were sent. last is the revision of the last entry. If
// a batch was rejected with a conflict or a permanent error, only the
// offending submissions fail.
func (b *batcher) finish(f flight, subs []*submission, last uint64, err error) {
	outcome := outcomeOf(err)
	switch {
	case len(subs) <= 1:
	case outcome == pacer.Conflict && !b.isReplicated():
		go b.removeConflicts(f)
		return
	case outcome == pacer.Conflict || isFinal(err):
		b.split(f)
		return
	}

	b.mu.Lock()
	b.queue.Done(f, outcome, time.Now())
	b.mu.Unlock()
	if len(subs) > 1 { // so that the callbacks do not delay the next batch
		go report(subs, last, err)
		b.dispatch()
		return
	}
	b.dispatch()
	report(subs, last, err)
}

// report calls the callbacks of submissions that were sent together.
func report(subs []*submission, last uint64, err error) {
	remaining := 0
	for _, sub := range subs {
		remaining += len(sub.entries)
	}
	for _, sub := range subs {
		remaining -= len(sub.entries)
		sub.callback(last-uint64(remaining), err) // revisions in a batch are consecutive
	}
}

func outcomeOf(err error) pacer.Outcome {
	switch _, conflict := errors.AsType[*Conflict](err); {
	case err == nil:
		return pacer.Stored
	case conflict:
		return pacer.Conflict
	case errors.Is(err, ErrUnacknowledged):
		return pacer.TimedOut
	}
	return pacer.Failed
}
