package sled

import (
	"context"
	"time"

	"muster/wire"
)

// Two processes that run as one sled each get some of its requests. A sled suspects that when its announcement was overwritten, and
// knows it when another process answers for its name, or asks as it. Its own former process does neither.
const (
	twinQuestions = 24 // each goes to either of two
	twinEvery     = 2 * time.Second
	twinFor       = 28 * time.Second // after the last sign of it
)

// watchTwin looks for a twin whenever one is suspected, and for as long as there is one.
func (s *Sled) watchTwin(ctx context.Context) {
	var seen time.Time
	for {
		var again <-chan time.Time
		if s.twin.Load() {
			again = time.After(min(twinEvery, s.twinFor))
		}
		found := true
		select {
		case <-ctx.Done():
			return
		case <-s.met:
		case <-s.suspect:
			found = s.findTwin(ctx)
		case <-again:
			found = s.findTwin(ctx)
		}
		if found {
			seen = time.Now()
		}
		is := time.Since(seen) < s.twinFor
		if s.twin.Swap(is) == is {
			continue
		}
		if wake(s.changed); is {
			s.log.Error("a twin: another process runs as this sled; stop one, or correct its --part and --serial")
		} else {
			s.log.Info("no other process runs as this sled any more")
		}
	}
}

func (s *Sled) findTwin(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	for range twinQuestions {
		var id wire.Identity
		if s.ask(ctx, s.Baseboard, wire.SledIdentity, wire.SledAsker{Process: s.process}, &id) != nil {
			return false
		}
		if id.Clock == nil || id.Clock.Process != s.process {
			return true
		}
	}
	return false
}
