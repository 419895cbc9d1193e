package host

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/wire"
)

// This file measures the function's bucket and its events stream. The measurements keep changes from filling
// the bucket, and from pushing events out of a stream that could still grow (claims.go).

const (
	measurePause = 20 * time.Millisecond // at least, between two measurements
	measureTick  = 250 * time.Millisecond
	measureIdle  = 10 * time.Second // between two measurements of a bucket without writes
	// spacePatience is how long changes wait for space without any sign of it. It exceeds the time
	// until trimming begins.
	spacePatience = trimAge + 1500*time.Millisecond
)

// space admits changes to the function's bucket.
type space struct {
	*host
	latest    atomic.Pointer[measurement]
	refusal   atomic.Pointer[refusal] // nil unless the registry has failed to grow the streams
	remeasure chan struct{}
	needsMore chan struct{}

	mu      sync.Mutex
	written reserve.Amount // an estimate of all changes so far
	claimed reserve.Amount // by the changes that are being written
}

func newSpace(h *host) *space {
	return &space{host: h, remeasure: make(chan struct{}, 1), needsMore: make(chan struct{}, 1)}
}

// measurement is the state of the function's streams. It is immutable once published.
type measurement struct {
	reserve.Function
	oldRevisions uint64         // revisions in the bucket that are not their key's last
	written      reserve.Amount // space.written before the measurement
	load         int64          // of the pending keys
	ceiling      int64          // the size that the bucket can reach; 0 for any
	eventsRoom   int64          // bytes that may be written before the events stream has to grow
	waitUntil    time.Time      // a change that does not fit has no reason to wait longer
	superseded   chan struct{}  // closed when there is a newer one
}

// run measures, grows and trims the function's streams until ctx ends.
func (s *space) run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.grow(ctx) })
	tasks.Go(func() { (&trimmer{space: s}).run(ctx) })
	defer s.publish(nil)
	for {
		last, measuredAt := s.bucket.LastPoll().Last, time.Now()
		s.publish(s.measure(ctx))
		if !ctxtime.Sleep(ctx, measurePause) {
			return
		}
		for isDue := false; !isDue; {
			select {
			case <-ctx.Done():
				return
			case <-s.remeasure:
				isDue = true
			case <-time.After(s.checkPause(measureTick)):
				isDue = s.bucket.LastPoll().Last != last || time.Since(measuredAt) >= measureIdle || s.latest.Load() == nil
			}
		}
	}
}

func (s *space) publish(m *measurement) {
	if old := s.latest.Swap(m); old != nil {
		close(old.superseded)
	}
	if m != nil && m.Wanted() != m.Function {
		signal(s.needsMore)
	}
}

// measure returns nil if the bucket is unavailable.
func (s *space) measure(ctx context.Context) *measurement {
	if s.bucket.Usable() != nil {
		return nil
	}
	account := s.bus.Account()
	ctx, cancel := context.WithTimeout(ctx, account.Link().Timeout())
	defer cancel()

	s.mu.Lock()
	m := &measurement{written: s.written, eventsRoom: math.MaxInt64, superseded: make(chan struct{})}
	s.mu.Unlock()

	bucket, err := account.Info(ctx, wire.BucketStream(s.bucket.Bucket()))
	if err != nil || bucket == nil {
		return nil
	}
	events, _ := account.Info(ctx, custom.EventStream(s.def.Name)) // an unavailable stream discards nothing
	m.Bucket, m.Events = reserve.UsageOf(bucket), reserve.UsageOf(events)
	m.oldRevisions = bucket.State.Msgs - min(bucket.State.NumSubjects, bucket.State.Msgs)
	if m.Wanted() == m.Function && events != nil {
		s.refusal.Store(nil)
	}
	refusal := s.refusal.Load()
	if refusal == nil && m.Events.Limit < m.Events.Quota {
		m.eventsRoom = m.Events.Limit - m.Events.Bytes
	}
	m.load, m.ceiling = s.scheduler.load.Load(), m.Bucket.Quota
	if refusal.covers(m) && m.Wanted().Bucket != m.Bucket {
		m.ceiling = m.Bucket.Limit
	}

	isGrowing := m.Wanted() != m.Function && !refusal.covers(m)
	if old := s.latest.Load(); old == nil || isGrowing || mayGainSpace(old.Bucket, m.Bucket) {
		m.waitUntil = time.Now().Add(spacePatience)
	} else {
		m.waitUntil = old.waitUntil
	}
	return m
}

// mayGainSpace reports whether a bucket is gaining space, or has just been filled by revisions that are
// too young for trimming.
func mayGainSpace(old, now reserve.Usage) bool {
	return now.Limit-now.Bytes > old.Limit-old.Bytes || now.Bytes > old.Bytes && old.Bytes < old.Limit*reserve.UpdatePercent/100
}
