package events

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/spec"
	"muster/wire"
)

// When a server fails, sourcing can stall for half a minute or more, because the events stream's
// leader waits for the failed server and then backs off. Writes to frequently written keys stall
// too, because Muster holds back a write that would evict an uncopied revision from the key's
// history. A new leader restarts sourcing immediately, so this file detects a stall and forces a
// leader election for the events stream.

const (
	// sourceIdleTimeout is how long a source may be inactive. A healthy one has a heartbeat every second.
	sourceIdleTimeout = 5 * time.Second

	// The first election is requested after a stall of minStallDelay. The delay doubles each time
	// it expires, up to maxStallDelay. Up to 100 % of jitter is added, so that usually only one of
	// the Muster processes requests the election.
	minStallDelay = 2 * time.Second
	maxStallDelay = time.Minute
)

// SourceStatus is the state of a stream's sources, by source stream name. It is nil until the stream
// has been polled successfully.
type SourceStatus map[string]*jetstream.StreamSourceInfo

// problem describes why a bucket is not being copied, or returns "" if it is.
func (s SourceStatus) problem(bucket string) string {
	switch source := s[wire.BucketStream(bucket)]; {
	case s == nil:
		return "the events stream has not been found yet"
	case source == nil:
		return "the bucket is not a source of the events stream"
	case source.Error != nil:
		return "the events stream's source is not running: " + source.Error.Description
	case source.Active < 0: // Active is the time since the last activity, or negative if none
		return "the events stream's source is not running yet"
	case source.Active > sourceIdleTimeout:
		return fmt.Sprintf("the events stream's source has been inactive for %v", source.Active.Round(time.Second))
	}
	return ""
}

// Problem describes for an operator why a bucket's writes do not become events at the moment. It
// returns "" if no problem is known.
func (t *Tracker) Problem(status SourceStatus, bucket string) string {
	problem := status.problem(bucket)
	if s := t.source(bucket); s != nil && problem == "" {
		// The source may run but skip writes, because the bucket's sequence is behind the position that
		// the events stream has copied up to. That happens when the bucket is recreated or restored.
		return s.alignmentProblem()
	}
	return problem
}

// Supervise reports whether all sources are running. If some have been stalled for the current
// delay (see minStallDelay) and canFailOver is true (the events stream passes its checks and is replicated),
// it requests that the stream's leader step down. Call it after each request for the stream's info,
// from one goroutine.
func (t *Tracker) Supervise(status SourceStatus, canFailOver bool) (running bool) {
	stalled := slices.DeleteFunc(slices.Clone(t.spec.Sources), func(b spec.BucketSpec) bool { return status.problem(b.Name) == "" })
	if t.stall.due(len(stalled) == 0 || !canFailOver, time.Now()) {
		t.stepDown(stalled)
	}
	return len(stalled) == 0
}

// stepDown requests a new leader for the events stream. It does nothing if a stalled bucket has no
// leader itself or its info is unavailable, because an election would not help then.
func (t *Tracker) stepDown(stalled []spec.BucketSpec) {
	ctx, cancel := context.WithTimeout(t.link.Closing, 2*t.link.Timeout()) // Closing is done at shutdown
	defer cancel()
	for _, bucket := range stalled {
		source, err := t.link.JS.Stream(ctx, wire.BucketStream(bucket.Name))
		if err != nil || source.CachedInfo().Cluster == nil || source.CachedInfo().Cluster.Leader == "" {
			return
		}
	}
	_, err := t.link.NC.RequestWithContext(ctx, wire.APILeaderStepDown(t.spec.Name), nil)
	t.link.Log.Info("stream sourcing stalled; requested a leader election", "stream", t.spec.Name, "error", err)
}

// stallTimer spaces out the elections during a stall, with exponential backoff.
type stallTimer struct {
	delay    time.Duration // 0 while the stream is not stalled
	deadline time.Time     // when the next election is due
}

// due reports whether to request an election now. If reset is true, it stops the timer. The first
// call after that with reset false only starts the timer.
func (s *stallTimer) due(reset bool, now time.Time) bool {
	if reset {
		*s = stallTimer{}
		return false
	}
	if now.Before(s.deadline) {
		return false
	}
	wasStalled := s.delay > 0
	s.delay = min(max(2*s.delay, minStallDelay), maxStallDelay)
	s.deadline = now.Add(s.delay + rand.N(s.delay))
	return wasStalled
}
