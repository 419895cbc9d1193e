package host

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime/server"
	"muster/wire"
)

// This file keeps requests from filling the function's bucket, and from pushing events out of a stream
// that could still grow. A replica measures both streams, and adds up what it has admitted since. A
// change that does not fit waits while growth (growth.go) or trimming (trim.go) may make space for it.

const (
	measurePause = 20 * time.Millisecond // at least, between two measurements
	measureTick  = 250 * time.Millisecond
	measureIdle  = 10 * time.Second // between two measurements of a bucket without writes
	// spacePatience is how long changes wait for space without any sign of it. It exceeds the time
	// until trimming begins.
	spacePatience = trimAge + 1500*time.Millisecond
	// replyMargin is how long before its deadline a change stops waiting, so that its caller learns why.
	replyMargin = 100 * time.Millisecond
	// entryOverhead approximates what JetStream stores with a value: the subject and the headers.
	entryOverhead = 450
)

// space admits changes to the function's bucket.
type space struct {
	*host
	admitted  atomic.Int64 // estimated bytes of all changes so far
	latest    atomic.Pointer[measurement]
	refusal   atomic.Pointer[refusal] // nil unless the registry has failed to grow the streams
	remeasure chan struct{}
	needsMore chan struct{}
}

func newSpace(h *host) *space {
	return &space{host: h, remeasure: make(chan struct{}, 1), needsMore: make(chan struct{}, 1)}
}

// measurement is the state of the function's streams. It is immutable once published.
type measurement struct {
	reserve.Function
	oldRevisions uint64        // revisions in the bucket that are not their key's last
	admitted     int64         // space.admitted before the measurement
	eventsRoom   int64         // bytes that may be written before the events stream has to grow
	waitUntil    time.Time     // a change that does not fit has no reason to wait longer
	superseded   chan struct{} // closed when there is a newer one
}

// demand is the space that one change needs. It is the error of a change that does not fit.
type demand struct {
	bytes   int64
	percent int64 // of the bucket's limit that it may fill
}

func (demand) Error() string { return "the function's bucket has no space for the change" }

// demandOf returns the demand of a handler's outcome. A request with an id also stores its reply.
func demandOf(stored core.Record, out core.Outcome, hasID bool) demand {
	d := demand{percent: reserve.UpdatePercent}
	if hasID {
		d.bytes = int64(len(out.Reply) + idempotencyOverhead)
	}
	if !out.Changed {
		return d
	}
	d.bytes += int64(len(out.Record.Value) + entryOverhead*(1+len(out.Messages)+len(out.Timers)))
	for _, m := range out.Messages {
		d.bytes += int64(len(m.Body))
	}
	for _, t := range out.Timers {
		if t != nil {
			d.bytes += int64(len(t.Body))
		}
	}
	if stored.Value != nil && out.Record.Value == nil {
		d.percent = reserve.DeletePercent
	} else if stored.Value == nil || len(out.Record.Value) > len(stored.Value) {
		d.percent = reserve.AddPercent
	}
	return d
}

// room returns how many bytes changes like d could add when m was taken.
func (m *measurement) room(d demand) int64 {
	if m.Bucket.Limit == 0 {
		return m.eventsRoom
	}
	return min(m.Bucket.Limit*d.percent/100-m.Bucket.Bytes, m.eventsRoom)
}

// claim returns d as an error if it does not fit now. It does not block. Without a measurement it admits
// everything, because the write itself then reports the outage.
func (s *space) claim(d demand) error {
	m := s.latest.Load()
	if m == nil || d.bytes == 0 {
		return nil
	}
	unmeasured, room := s.admitted.Load()-m.admitted+d.bytes, m.room(d)
	if unmeasured > room {
		return d
	}
	// Other replicas use the same room, so each measures again long before it is used up.
	if s.admitted.Add(d.bytes); unmeasured > min(room/4, max(m.Bucket.Limit, reserve.FirstBucketLimit)/16) {
		signal(s.remeasure)
	}
	return nil
}

// retry takes over a change that has failed with err for lack of space, and has stored nothing. It
// reports whether it has. It later calls either again, or fail with the error for the caller.
func (s *space) retry(ctx context.Context, err error, again func(), fail func(error)) bool {
	d, lacksSpace := errors.AsType[demand](err)
	// JetStream refuses a write itself if other replicas, or writes in flight, have taken the space since
	// the measurement. A stream's limits and a failed disk share a code.
	if api := server.APIError(err); api != nil && strings.HasPrefix(api.Description, "maximum bytes") && wire.AsError(err).Details["outcome"] != wire.Unknown {
		d, lacksSpace = demand{entryOverhead, reserve.DeletePercent}, true
	}
	if lacksSpace {
		go func() {
			if err := s.await(ctx, d); err != nil {
				fail(err)
			} else {
				again()
			}
		}()
	}
	return lacksSpace
}

// await returns nil once d may fit, or the error for the caller if it will not fit in time.
func (s *space) await(ctx context.Context, d demand) error {
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline {
		deadline = time.Now().Add(spacePatience)
	}
	timeout := time.NewTimer(time.Until(deadline) - replyMargin)
	defer timeout.Stop()
	for m := s.latest.Load(); m != nil; {
		signal(s.remeasure)
		select {
		case <-timeout.C:
			return s.errFull(m, d)
		case <-m.superseded:
		}
		if m = s.latest.Load(); m == nil || s.admitted.Load()-m.admitted+d.bytes <= m.room(d) {
			return nil
		} else if d.bytes > m.room(d) && time.Now().After(m.waitUntil) {
			return s.errFull(m, d)
		}
	}
	if !ctxtime.Sleep(ctx, measurePause) { // JetStream has refused the change, and nothing is measured
		return s.errFull(&measurement{}, d)
	}
	return nil
}

func (s *space) errFull(m *measurement, d demand) error {
	used, b := health.FormatBytes(m.Bucket.Bytes), m.Bucket
	e := wire.Errorf(wire.Unavailable, "function %s is waiting for its storage to grow; try again", s.def.Name)
	if b.Limit > 0 && b.Bytes+d.bytes > b.Quota*d.percent/100 {
		e = wire.Errorf(wire.Unavailable, "function %s has no space for the change: it uses %s of its quota of %s; delete records, or raise the quota: %s",
			s.def.Name, used, health.FormatBytes(b.Quota), custom.QuotaCommand(s.def.Name))
	} else if r := s.refusal.Load(); r != nil {
		e = wire.Errorf(wire.Unavailable, "function %s has no space for the change: it uses %s of %s, and cannot grow: %s",
			s.def.Name, used, health.FormatBytes(b.Limit), r.reason)
	}
	return e.With("reason", wire.JetStreamUnavailable).With("outcome", wire.NotApplied)
}

// run measures, grows and trims the function's streams until ctx ends.
func (s *space) run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.grow(ctx) })
	tasks.Go(func() { (&trimmer{space: s}).run(ctx) })
	defer s.publish(nil)
	tick := time.NewTicker(measureTick)
	defer tick.Stop()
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
			case <-tick.C:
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
	m := &measurement{admitted: s.admitted.Load(), eventsRoom: math.MaxInt64, superseded: make(chan struct{})}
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
