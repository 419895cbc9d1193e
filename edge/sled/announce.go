package sled

import (
	"context"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/wire"
)

// A sled advertises its presence to the control plane with an announcement: its identity, stored
// with a TTL under its own key in a KV bucket.
const (
	defaultAnnounceInterval = 10 * time.Second // time between renewals, well below the TTL
	announceTTL             = 30 * time.Second
	announceRetry           = time.Second // delay after a failed write
)

// announce writes the sled's announcement until ctx is done: periodically, after each change of the
// sled's state (wakeAnnouncer), and after each reconnect. The key is never deleted; it expires
// after the sled stops.
func (s *Sled) announce(ctx context.Context) {
	connected := s.Bus.Conn().StatusChanged(nats.CONNECTED)
	defer s.Bus.Conn().RemoveStatusListener(connected)
	timer := time.NewTimer(0)
	defer timer.Stop()
	var lastRevision uint64
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-s.wakeAnnouncer:
		case <-connected:
		}
		err := s.putAnnouncement(ctx, &lastRevision)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && failing:
			s.log.Info("announcement succeeded after earlier failures")
		case err != nil && !failing:
			s.log.Warn("announcement failed; will keep retrying", "cause", err)
		}
		failing = err != nil
		if failing {
			timer.Reset(announceRetry)
		} else {
			timer.Reset(s.announceInterval)
		}
	}
}

// putAnnouncement writes the announcement once and updates lastRevision, the KV revision of this
// process's previous write. If another writer has changed the key since then, a second process may
// be running as this sled, so putAnnouncement wakes the goroutine that checks for such a duplicate.
func (s *Sled) putAnnouncement(ctx context.Context, lastRevision *uint64) error {
	value, err := json.Marshal(s.currentIdentity(), json.Deterministic(true))
	if err != nil {
		return fmt.Errorf("encode identity: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	overwritten, err := s.Bus.PutAfter(ctx, wire.BucketSleds, wire.SledKey(s.Baseboard), value, announceTTL, lastRevision)
	if overwritten {
		wake(s.duplicateSuspected)
	}
	return err
}
