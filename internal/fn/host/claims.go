package host

import (
	"context"
	"errors"
	"strings"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// This file admits changes to the bucket by the rules of package reserve. A replica adds what it has written
// since its latest measurement (space.go), and what it is about to write. A change that does not fit waits
// while growth (growth.go) or trimming (trim.go) may make space for it.

const (
	// replyMargin is how long before its deadline a change stops waiting, so that its caller learns why.
	replyMargin = 100 * time.Millisecond
	// These approximate what JetStream stores with a record and with another value: a subject and headers.
	recordOverhead, entryOverhead = 450, 250
)

// noSpace is the error of a change that does not fit.
type noSpace struct{ reserve.Demand }

func (noSpace) Error() string { return "the function's bucket has no space for the change" }

// Unwrap tells the store that the change may succeed later, so that it does not remember a rejection.
func (e noSpace) Unwrap() error { return wire.Errorf(wire.Unavailable, "%s", e.Error()) }

// demandOf returns the demand of a change from outside that has turned the record before into after.
func demandOf(before, after core.Record, v store.Decision) reserve.Demand {
	d := reserve.Demand{Amount: amountOf(v.With)}
	if v.Changed {
		d.Bytes += int64(len(after.Value) + recordOverhead)
		d.Deletes = before.Value != nil && after.Value == nil
		d.Grows = before.Value == nil || len(after.Value) > len(before.Value)
	}
	return d
}

func amountOf(entries []store.Entry) (a reserve.Amount) {
	for _, e := range entries {
		a.Bytes += int64(len(e.Value) + entryOverhead)
		if e.Value != nil && (pending.IsKey(e) || strings.HasPrefix(e.Key, outboxPrefix)) {
			a.Load += reserve.Load(len(e.Value))
		}
	}
	return a
}

// spaceClaim is the space that is set aside for one write. space.mu guards its fields.
type spaceClaim struct {
	space    *space
	amount   reserve.Amount
	record   int64 // the part of amount that is for the record
	hasEnded bool
}

// add extends the claim, or returns [noSpace]. It does not block. record is the size of the record within d,
// which replaces that of the claim's earlier changes. Without a measurement, add admits everything, because
// the write itself then reports the outage.
func (c *spaceClaim) add(d reserve.Demand, record int) error {
	return c.addAt(c.space.latest.Load(), d, record)
}

// addOutcome is like add for the outcome of a call, and waits briefly. Many large outcomes can arrive while the
// replica starts or stops, and so has no measurement. They would fill the space that their ops need.
func (c *spaceClaim) addOutcome(ctx context.Context, d reserve.Demand) error {
	s := c.space
	for {
		m := s.latest.Load()
		if m == nil {
			m = s.measure(ctx)
		}
		if m == nil {
			return wire.Errorf(wire.Unavailable, "the free space in bucket %s is unknown", s.bucket.Bucket())
		}

		if c.addAt(m, d, 0) == nil {
			return nil
		}
		if s.latest.Load() == nil {
			return s.errFull(m, d)
		}
		if err := s.awaitQueued(ctx, d); err != nil {
			return err
		}
	}
}

func (c *spaceClaim) addAt(m *measurement, d reserve.Demand, record int) error {
	s := c.space
	if m == nil || d.Bytes == 0 {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if c.hasEnded { // its request has timed out
		return nil
	}

	extra := d
	extra.Bytes -= min(c.record, int64(record))
	unmeasured := s.written.Minus(m.written).Plus(s.claimed)
	if !m.fits(extra, unmeasured) {
		signal(s.remeasure)
		return noSpace{d}
	}
	c.amount, c.record = c.amount.Plus(extra.Amount), max(c.record, int64(record))
	s.claimed = s.claimed.Plus(extra.Amount)

	// Other replicas use the same room, so each measures again long before it is used up.
	bytes := unmeasured.Bytes + d.Bytes
	if bytes > max(m.Bucket.Limit, reserve.FirstBucketLimit)/16 || !m.fits(d, reserve.Amount{Bytes: 4 * bytes}) {
		signal(s.remeasure)
	}
	return nil
}

// reset empties the claim, before its changes run again.
func (c *spaceClaim) reset() {
	c.space.mu.Lock()
	defer c.space.mu.Unlock()
	c.space.claimed = c.space.claimed.Minus(c.amount)
	c.amount, c.record = reserve.Amount{}, 0
}

// end must be called once the write has an outcome.
func (c *spaceClaim) end(isWritten bool) {
	s := c.space
	s.mu.Lock()
	defer s.mu.Unlock()

	if isWritten {
		s.written = s.written.Plus(c.amount)
	}
	s.claimed = s.claimed.Minus(c.amount)
	c.amount, c.hasEnded = reserve.Amount{}, true
}

// unmeasured returns what has been written or claimed since m.
func (s *space) unmeasured(m *measurement) reserve.Amount {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.written.Minus(m.written).Plus(s.claimed)
}

func (m *measurement) used() reserve.Amount {
	return reserve.Amount{Bytes: m.Bucket.Bytes, Load: m.load}
}

func (m *measurement) fits(d reserve.Demand, unmeasured reserve.Amount) bool {
	used := m.used().Plus(unmeasured)
	return d.FitsBytes(used, m.Bucket.Limit) && d.FitsLoad(used, m.ceiling) && unmeasured.Bytes+d.Bytes <= m.eventsRoom
}

// lackOfSpace returns the demand of a change that has failed with err for lack of space, and has stored nothing.
func lackOfSpace(err error) (reserve.Demand, bool) {
	// JetStream refuses a write itself if other replicas have taken the space since the measurement. A stream's
	// limits and a failed disk share a code.
	api := server.APIError(err)
	if api != nil && strings.HasPrefix(api.Description, "maximum bytes") && wire.AsError(err).Details["outcome"] != wire.Unknown {
		return reserve.Demand{Amount: reserve.Amount{Bytes: recordOverhead}, Deletes: true}, true
	}

	lack, ok := errors.AsType[noSpace](err)
	return lack.Demand, ok
}

// await returns nil once d may fit, or the error for the caller if it will not fit in time.
func (s *space) await(ctx context.Context, d reserve.Demand) error {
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

		m = s.latest.Load()
		if m == nil || m.fits(d, s.unmeasured(m)) {
			return nil
		}
		if m.rulesOut(d) {
			return s.errFull(m, d)
		}
	}

	if !ctxtime.Sleep(ctx, measurePause) { // JetStream has refused the change, and nothing is measured
		return s.errFull(&measurement{}, d)
	}
	return nil
}

// rulesOut reports whether neither growth nor trimming will make space for d.
func (m *measurement) rulesOut(d reserve.Demand) bool {
	return !d.FitsLoad(m.used(), m.ceiling) || !m.fits(d, reserve.Amount{}) && time.Now().After(m.waitUntil)
}

// awaitQueued is like await for queued work, which must not keep its turn from work that would free space.
func (s *space) awaitQueued(ctx context.Context, d reserve.Demand) error {
	if m := s.latest.Load(); m != nil && (m.rulesOut(d) || !d.FitsLoad(m.used().Plus(s.unmeasured(m)), m.ceiling)) {
		return s.errFull(m, d)
	}
	return s.await(ctx, d)
}

// errNoSpace is the cause of every error from [space.errFull].
var errNoSpace = errors.New("no space")

// errFull returns the error of a change that does not fit. Status shows it, so it does not refer to status.
func (s *space) errFull(m *measurement, d reserve.Demand) error {
	name, b, size := s.def.Name, m.Bucket, health.FormatBytes
	used := m.used().Plus(s.unmeasured(m))
	refusal := s.refusal.Load()

	remedy := "raise the quota: " + custom.QuotaCommand(name)
	if m.ceiling < b.Quota {
		remedy = "raise --max-file-store"
	}

	isOverloaded := !d.FitsLoad(used, m.ceiling)
	if isOverloaded || d.Depth > 0 {
		remedy += "; if the function loops, end that instead: muster function pause " + name + " --drop"
	}

	var e *wire.Error
	switch {
	case isOverloaded:
		e = wire.Errorf(wire.Unavailable, "function %s has too many waiting sends and fetches: at 1 KiB or more each they count %s, and may take %d%% of its %s; let them finish, or %s",
			name, size(used.Load), d.LoadPercent(), size(m.ceiling), remedy)
	case !d.FitsBytes(m.used(), b.Quota):
		e = wire.Errorf(wire.Unavailable, "function %s has no space for the change: it uses %s of its quota of %s, and such a change may fill %d%%; free some, or %s",
			name, size(b.Bytes), size(b.Quota), d.Percent(), remedy)
	case refusal != nil:
		e = wire.Errorf(wire.Unavailable, "function %s has no space for the change: it uses %s of %s, and cannot grow: %s",
			name, size(b.Bytes), size(b.Limit), refusal.reason)
	default:
		e = wire.Errorf(wire.Unavailable, "function %s is waiting for its storage to grow; try again", name)
	}
	return e.With("reason", wire.JetStreamUnavailable).With("outcome", wire.NotApplied).Because(errNoSpace)
}
