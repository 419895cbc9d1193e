package store

import (
	"context"
	"time"

	"muster/internal/parallel"
)

// This file finds the submissions for which the server has rejected a batch. The server does not name them.

// split resends a rejected batch in parts.
func (b *batcher) split(f flight) {
	b.mu.Lock()
	parts := b.queue.Split(f, time.Now())
	b.mu.Unlock()

	for _, part := range parts {
		b.send(part)
	}
}

// removeConflicts fails the submissions of a rejected batch whose conditions do not hold, and resends the
// others. A single server syncs several times even for a batch that it rejects, and splitting a batch of
// repeated requests would take two batches for each. Reads need no sync.
func (b *batcher) removeConflicts(f flight) {
	ctx, cancel := withAttemptTimeout(context.Background(), b.log)
	defer cancel()

	conflicts := make([]*Conflict, len(f.Writes))
	b.addReads(1)
	// The server checks again whatever could not be read.
	_ = parallel.ForEach(len(f.Writes), parallel.MaxReads, func(i int) (err error) {
		conflicts[i], err = firstConflict(ctx, b.log, f.Writes[i].Item.entries)
		return err
	})
	b.addReads(-1)

	isExplained := false
	for i, conflict := range conflicts {
		if conflict != nil {
			f.Writes[i].Item.callback(0, conflict)
			f.Writes[i].Item = droppedSubmission
			isExplained = true
		}
	}
	if !isExplained {
		b.split(f)
		return
	}

	b.mu.Lock()
	f = b.queue.Resend(f, time.Now())
	b.mu.Unlock()
	b.send(f)
}

// firstConflict checks the conditions of entries in the same order as the server. It returns nil if all hold.
func firstConflict(ctx context.Context, log Log, entries []Entry) (*Conflict, error) {
	for _, e := range entries {
		if e.Unconditional {
			continue
		}

		current, err := log.Last(ctx, e.Key)
		if err != nil {
			return nil, err
		}
		if current.Revision != e.Follows {
			return &Conflict{Found: current.Revision}, nil
		}
	}
	return nil, nil
}
