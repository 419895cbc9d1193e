package sled

import (
	"context"
	"time"

	"muster/wire"
)

// This file detects duplicates: two processes that run as the same sled, because they were given
// the same baseboard. They share a NATS queue group, so each receives only some of the sled's
// requests.
//
// A sled suspects a duplicate when another writer overwrites its announcement, the key that it
// periodically writes to a KV bucket. It then probes: it sends identity requests to its own
// subject. A duplicate is confirmed when a different process replies, or when that process's probe
// arrives here. After a restart, the old process's announcement can raise a suspicion, but the
// probe does not confirm it, because the old process is gone.

const (
	duplicateProbes        = 24               // requests per probe; NATS delivers each to a random process
	duplicateProbeInterval = 2 * time.Second  // time between probes while s.hasDuplicate is set
	defaultDuplicateTTL    = 28 * time.Second // how long s.hasDuplicate stays set after the last confirmation
)

// watchDuplicate maintains s.hasDuplicate, which is published in the sled's announcement, until ctx
// is done. It probes when a duplicate is suspected, and periodically while s.hasDuplicate is set.
func (s *Sled) watchDuplicate(ctx context.Context) {
	var lastSeen time.Time
	for {
		var recheck <-chan time.Time
		if s.hasDuplicate.Load() {
			recheck = time.After(min(duplicateProbeInterval, s.duplicateTTL))
		}
		found := true
		select {
		case <-ctx.Done():
			return
		case <-s.duplicateSeen: // a duplicate's identity request has arrived
		case <-s.duplicateSuspected:
			found = s.probeDuplicate(ctx)
		case <-recheck:
			found = s.probeDuplicate(ctx)
		}
		if found {
			lastSeen = time.Now()
		}
		present := time.Since(lastSeen) < s.duplicateTTL
		if s.hasDuplicate.Swap(present) == present {
			continue
		}
		if wake(s.wakeAnnouncer); present {
			s.log.Error("duplicate sled: another process is running as this sled; stop one of them, or correct its --part and --serial")
		} else {
			s.log.Info("the duplicate process is no longer running as this sled")
		}
	}
}

// probeDuplicate reports whether a different process replies on this sled's subject. The reply's
// Clock.Process is the random ID of the replying process. A reply without Clock comes from an older
// Muster release, and so from a different process. If any request fails, the result is false.
func (s *Sled) probeDuplicate(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	for range duplicateProbes {
		var id wire.Identity
		if s.request(ctx, s.Baseboard, wire.SledIdentity, wire.SledAsker{Process: s.processID}, &id) != nil {
			return false
		}
		if id.Clock == nil || id.Clock.Process != s.processID {
			return true
		}
	}
	return false
}
