package backlog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/fn/pending"
	"muster/runtime/server"
	"muster/wire"
)

// This file counts the waiting work. Its cost has a limit, however much there is.

// Survey describes a function's waiting work.
type Survey struct {
	Waiting   []wire.WaitingWork
	Uncounted []string // what Waiting may lack
	Failures  []string // what could not be read
}

// part is the result for one place in which work waits.
type part struct {
	rows
	uncounted string
	isRunning bool // an attempt is under way, which its replica reports if it takes too long
}

// Survey counts the work. countsTimers means that a replica is running which stores [custom.OverdueKey].
func (b Backlog) Survey(ctx context.Context, countsTimers bool) (s Survey) {
	if deadline, ok := ctx.Deadline(); ok { // the caller needs the time to report a stream that does not answer
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}

	add := func(what string, p part, err error) {
		if err != nil {
			s.Failures = append(s.Failures, fmt.Sprintf("cannot read its %s: %s", what, wire.AsError(err).Message))
			return
		}
		for _, w := range p.rows {
			w.Stalled = !p.isRunning && isStalled(w, b.now())
			s.Waiting = append(s.Waiting, w)
		}
		if p.uncounted != "" {
			s.Uncounted = append(s.Uncounted, p.uncounted)
		}
	}

	p, _, err := b.pendingKeys(ctx)
	add("sends and fetches", p, err)
	p, moved, err := b.queue(ctx, wire.WaitingTriggers, b.function)
	add("triggers", p, err)
	p, _, err = b.queue(ctx, wire.WaitingJobs, custom.Jobs(b.function))
	add("effects", p, err)

	// Messages and the outbox become triggers, and wait for room among those.
	p, err = b.messages(ctx, moved)
	add("messages", p, err)
	p, err = b.outbox(ctx, moved)
	p.isRunning = countsTimers // it also feeds other queues, and such a replica reports a relay that fails
	add("outbox", p, err)

	if countsTimers {
		p, err = b.reportedTimers(ctx)
	} else {
		p, err = b.storedTimers(ctx)
	}
	add("timers", p, err)

	rows(s.Waiting).sort()
	return s
}

// pendingKeys uses the count in the lease while that is held. Otherwise it counts the keys. If they are too
// many, it adds those that are newer than the lease to its count. isPartial means that there may be many more.
func (b Backlog) pendingKeys(ctx context.Context) (p part, isPartial bool, err error) {
	stored, err := b.reader(custom.LeaseKey)(ctx, 0)
	if err != nil {
		return p, false, err
	}
	reported, countedTo, isHeld := decodeLease(stored, b.now())
	isCurrent := isHeld && len(reported) > 0

	if !isCurrent { // a lease can outlast its keys
		first, err := b.reader(custom.PendingKeys)(ctx, 0)
		if err != nil || first.Revision == 0 {
			return p, false, err
		}
	}

	count := func(r wire.Revision) { p.add(b.rowOf(r, reported)) }
	if !isCurrent && reported.count() < 10*countRevisions {
		isComplete, err := b.visitFirst(ctx, custom.PendingKeys, 0, count)
		if err != nil || isComplete {
			return p, false, err
		}
	}

	switch {
	case len(reported) == 0:
		p.uncounted = "no replica has counted its sends and fetches, and only the oldest were read"
		return p, true, nil
	case stored.Time.Sub(countedTo) > custom.LeaseTime:
		return part{rows: reported, uncounted: "its sends and fetches are counted only up to " + countedTo.UTC().Format(time.RFC3339) + "; there may be many more"}, true, nil
	case isCurrent:
		return part{rows: reported}, false, nil
	}

	p.rows = slices.Clone(reported)
	p.uncounted = "a replica last counted its sends and fetches at " + stored.Time.UTC().Format(time.RFC3339) + "; some may have finished since"
	isComplete, err := b.visitFirst(ctx, custom.PendingKeys, stored.Revision, count)
	if !isComplete {
		p.uncounted += ", and not all newer ones were read"
	}
	return p, !isComplete, err
}

func decodeLease(stored wire.Revision, now time.Time) (reported rows, countedTo time.Time, isHeld bool) {
	lease := custom.Lease{CountedTo: stored.Time}
	if json.Unmarshal(stored.Value, &lease) != nil {
		return nil, stored.Time, false
	}

	for _, w := range lease.Waiting {
		if slices.Contains(pendingKinds, w.Kind) {
			reported.add(sanitized(w, stored.Time))
		}
	}
	return reported, lease.CountedTo, lease.Holder != "" && now.Sub(stored.Time) < custom.LeaseTime
}

// rowOf describes one pending key. Only the last report knows how its row has fared.
func (b Backlog) rowOf(r wire.Revision, reported rows) wire.WaitingWork {
	route := pending.DeadLetters
	work, isReadable := pending.Decode(b.function, r.Value)
	if isReadable {
		route, _ = work.Route(b.function)
	}

	w := sanitized(wire.WaitingWork{Kind: route.Kind, To: route.To, Count: 1, Bytes: int64(len(r.Value)), Since: work.Created}, r.Time)
	if i := reported.index(w); i >= 0 {
		w.Cause, w.Moved = reported[i].Cause, reported[i].Moved
	}
	return w
}

// queue describes the triggers that a consumer has not finished, and returns when it last finished one. There
// are none if the consumer is missing, which the function's replicas report.
func (b Backlog) queue(ctx context.Context, kind, queue string) (p part, moved time.Time, err error) {
	var info struct {
		server.Ack
		Pending        uint64 `json:"num_pending"`
		Unacknowledged uint64 `json:"num_ack_pending"`
		Redelivered    uint64 `json:"num_redelivered"`
		Floor          struct {
			Sequence uint64    `json:"stream_seq"`
			LastAck  time.Time `json:"last_active"`
		} `json:"ack_floor"`
	}

	consumer := wire.DurableTriggers(queue)
	err = b.account.Link().Ask(ctx, wire.APIConsumerInfo(wire.StreamTriggers, consumer), nil, &info)
	if e := info.Error; err == nil && e != nil && e.ErrorCode != jetstream.JSErrCodeConsumerNotFound && e.ErrorCode != server.CodeStreamNotFound {
		err = e
	}
	if err != nil {
		return p, moved, server.AsUnavailable("consumer "+consumer, err)
	}

	w := wire.WaitingWork{Kind: kind, Count: info.Pending + info.Unacknowledged, Moved: info.Floor.LastAck.UTC()}
	if w.Count == 0 {
		return p, w.Moved, nil
	}

	oldest, err := Next(ctx, b.account, wire.StreamTriggers, wire.TriggersOf(queue), info.Floor.Sequence)
	if oldest.Key != "" { // otherwise they have just finished
		w.Since = oldest.Time.UTC()
		p.add(w)
	}
	p.isRunning = kind == wire.WaitingJobs && info.Unacknowledged > info.Redelivered // an effect may take hours
	return p, w.Moved, err
}

func (b Backlog) messages(ctx context.Context, moved time.Time) (p part, err error) {
	info, err := b.account.Info(ctx, custom.SourceStream(b.function))
	if info != nil {
		state := info.State
		p.add(wire.WaitingWork{Kind: wire.WaitingMessages, Count: state.Msgs, Bytes: int64(state.Bytes), Since: state.FirstTime.UTC(), Moved: moved})
	}
	return p, err
}

func (b Backlog) outbox(ctx context.Context, moved time.Time) (p part, err error) {
	isComplete, err := b.visitFirst(ctx, custom.OutboxPrefix+"*", 0, func(r wire.Revision) {
		p.add(wire.WaitingWork{Kind: wire.WaitingOutbox, Count: 1, Bytes: int64(len(r.Value)), Since: r.Time.UTC(), Moved: moved})
	})
	if !isComplete {
		p.uncounted = "only the oldest entries of its outbox were read"
	}
	return p, err
}

func (b Backlog) reportedTimers(ctx context.Context) (p part, err error) {
	stored, err := b.reader(custom.OverdueKey)(ctx, 0)
	if err != nil || len(stored.Value) == 0 {
		return p, err
	}

	var w wire.WaitingWork
	if json.Unmarshal(stored.Value, &w) != nil || b.now().Sub(stored.Time) > custom.OverdueLifetime {
		return b.storedTimers(ctx)
	}
	w.Kind, w.To = wire.WaitingTimers, ""
	p.add(sanitized(w, stored.Time))
	return p, nil
}

func (b Backlog) storedTimers(ctx context.Context) (p part, err error) {
	horizon := b.now().Add(-custom.OverdueAfter)
	isComplete, err := b.visitFirst(ctx, custom.TimerKeys, 0, func(r wire.Revision) {
		due := time.UnixMilli(max(custom.TimerChangeOf(r).Due, r.Time.UnixMilli()))
		if due.Before(horizon) && !custom.IsInternalTimer(r.Key) {
			p.add(wire.WaitingWork{Kind: wire.WaitingTimers, Count: 1, Since: due.UTC()})
		}
	})
	if !isComplete {
		p.uncounted = "no replica counts its overdue timers, and not all were read; see muster function timers " + b.function
	}
	return p, err
}

// Problems describes what makes the function unhealthy.
func (s Survey) Problems() []string {
	stalled := slices.DeleteFunc(slices.Clone(s.Waiting), func(w wire.WaitingWork) bool { return !w.Stalled })
	if len(stalled) == 0 {
		return s.Failures
	}

	w := slices.MinFunc(stalled, func(a, b wire.WaitingWork) int { return a.Since.Compare(b.Since) })
	what := strings.ReplaceAll(w.Kind, "_", " ")
	if w.To != "" {
		what += " to " + w.To
	}

	problem := fmt.Sprintf("work has stalled: %s (%d), waiting since %s", what, w.Count, w.Since.Format(time.RFC3339))
	if w.Cause != "" {
		problem += ": " + w.Cause
	}
	return append([]string{problem}, s.Failures...)
}
