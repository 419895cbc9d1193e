package host

import (
	"context"
	"time"

	"muster/internal/fn/pending"
	"muster/internal/scan"
	"muster/wire"
)

// follower reads the revisions of some keys of the bucket, in order.
type follower struct {
	*host
	filter string
	wake   chan struct{} // signaled after this replica has written such a key
	// catchUp is optional. It handles the first revisions after a given one by faster means, and returns
	// the last of them, or 0. Only a read from the bucket's leader finds the end.
	catchUp func(ctx context.Context, after uint64) uint64
	// own is optional, and saves reading back this replica's writes. The caller must then handle all that it gets.
	own        *pending.OwnWrites
	ownThrough uint64 // the last revision that own has accounted for

	after  uint64    // revisions up to this one have been handled
	resets uint64    // how often the bucket had been recreated or truncated by then
	last   uint64    // the bucket's last revision when a read found nothing
	readAt time.Time // the time of that read; zero if more revisions may be waiting
	failed bool      // the latest read has failed
	atEnd  bool      // the latest read has reached the end of the bucket
}

// next waits briefly for new revisions, and returns some of them. The caller sets f.after once it
// has handled them. After the bucket was recreated, next starts over.
func (f *follower) next(ctx context.Context) []wire.Revision {
	if !f.readAt.IsZero() {
		pause := time.NewTimer(f.checkPause(pollInterval))
		defer pause.Stop()
		select {
		case <-ctx.Done():
			return nil
		case <-f.wake:
			f.readAt = time.Time{}
		case <-pause.C:
		}
	}
	state := f.bucket.LastPoll()
	if state.Past != f.resets {
		f.after, f.resets, f.readAt = 0, state.Past, time.Time{}
		if f.own != nil {
			f.own.Reset()
			f.ownThrough = 0
		}
	}
	if revisions := f.takeOwn(); len(revisions) > 0 {
		return revisions
	}

	if !f.failed && state.Last == f.last && time.Since(f.readAt) < idleRescan {
		return nil
	}
	if f.catchUp != nil && state.Last > f.after+catchUpLag {
		if last := f.catchUp(ctx, f.after); last > 0 {
			f.after, f.readAt = last, time.Time{}
			return nil
		}
	}
	revisions, err := f.readAfter(ctx, f.filter, f.after, max(state.Last, f.lastWrite.Load()))
	f.failed = err != nil // the readiness checks report an outage of the bucket
	f.last, f.readAt, f.atEnd = state.Last, time.Now(), !f.failed
	if len(revisions) > 0 {
		// Without a successful poll, state.Last is not the end of the bucket.
		f.readAt, f.atEnd = time.Time{}, state.Err == nil && revisions[len(revisions)-1].Revision >= state.Last
	}
	return revisions
}

// takeOwn returns the next revisions if this replica has written them.
func (f *follower) takeOwn() (revisions []wire.Revision) {
	if f.own == nil {
		return nil
	}

	f.after = max(f.after, f.ownThrough)
	revisions, f.ownThrough, _ = f.own.Take(f.after)
	if len(revisions) == 0 {
		f.after = f.ownThrough
	}
	return revisions
}

// readAfter is [scan.Read] for the keys that match filter.
func (h *host) readAfter(ctx context.Context, filter string, after, last uint64) ([]wire.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	read := func(ctx context.Context, after uint64) (wire.Revision, error) {
		return h.bucket.After(ctx, filter, after)
	}
	return scan.Read(ctx, read, after, last)
}
