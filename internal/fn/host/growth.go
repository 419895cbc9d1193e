package host

import (
	"context"
	"errors"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/runtime"
	"muster/wire"
)

// This file has the registry create and grow the function's streams.

const (
	// growPatience is how long the registry may fail before the replica makes do with the space that it has.
	growPatience = 5 * time.Second
	growRetry    = 10 * time.Second // after a refusal
)

// createSmall has the registry create the function's streams with small limits. isKnown is false if
// the registry, or the NATS user, is from a release without growth. A report then has to create them.
func createSmall(ctx context.Context, bus *runtime.Bus, function string) (isKnown bool, err error) {
	subject := custom.ServiceSubject(custom.OpGrow, function)
	if !bus.Account().Permits(ctx, subject) {
		return false, nil
	}
	err = bus.Ask(ctx, subject, custom.Grow{New: true}, nil)
	switch e, isReply := errors.AsType[*wire.Error](err); {
	case err == nil:
		return true, nil
	case isReply && e.Retryable():
		return true, err
	case ctx.Err() != nil:
		return true, wire.Errorf(wire.Unavailable, "the registry has not created the function's streams yet").Because(err)
	}
	return false, nil
}

// refusal is a request for growth that has failed.
type refusal struct {
	reason      string
	bucketLimit int64 // the one that was wanted
	at          time.Time
}

// covers reports whether asking again is pointless for now. Events are refused before buckets are.
func (r *refusal) covers(m *measurement) bool {
	return r != nil && r.bucketLimit == m.Wanted().Bucket.Limit
}

// grow requests more space whenever a measurement calls for it, until ctx ends.
func (s *space) grow(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.needsMore:
		}
		m, last := s.latest.Load(), s.refusal.Load()
		if m == nil || m.Wanted() == m.Function || last.covers(m) && time.Since(last.at) < growRetry {
			continue
		}
		if reason := s.requestGrowth(ctx); reason == "" {
			s.refusal.Store(nil)
		} else if s.refusal.Store(&refusal{reason, m.Wanted().Bucket.Limit, time.Now()}); last == nil && ctx.Err() == nil {
			s.log.Warn("the function's storage cannot grow", "cause", reason)
		}
		signal(s.remeasure)
	}
}

// requestGrowth returns why the streams have not grown, or "".
func (s *space) requestGrowth(ctx context.Context) (reason string) {
	ctx, cancel := context.WithTimeout(ctx, growPatience)
	defer cancel()
	subject := custom.ServiceSubject(custom.OpGrow, s.def.Name)
	if !s.bus.Account().Permits(ctx, subject) {
		return "this NATS user may not publish to " + subject + "; run muster perms again, and reload the servers"
	}
	for {
		var reply custom.Grown
		attempt, cancel := context.WithTimeout(ctx, growPatience/2)
		err := s.askRegistry(attempt, subject, custom.Grow{}, &reply)
		if cancel(); err == nil {
			return reply.Refusal
		} else if !ctxtime.Sleep(ctx, pollInterval) {
			return wire.AsError(err).Message
		}
	}
}
