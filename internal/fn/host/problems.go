package host

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/fn/core"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// problems tracks background work that keeps failing, for `muster status`. Such work does not make a
// replica unready, because the replica can still serve requests.
type problems struct {
	log *slog.Logger

	mu      sync.Mutex
	failing map[string]failure   // by the id of the work
	logged  map[string]time.Time // when each kind of work last had a failure logged
	running map[uint64]running
	runs    uint64 // the last key of running
}

// running is a call of the user's code. Go cannot stop one that never returns, so it is reported.
type running struct {
	kind, name, key string // kind and name together describe it
	id              string // of its job, if it has one
	since           time.Time
	limit           time.Duration // 0 if it should take only a moment
}

type failure struct {
	what, message string
	queued, last  time.Time // when the work began to wait, and when its latest attempt failed
}

const (
	reportAfter = 10 * time.Second
	logInterval = 10 * time.Second
	// forgetAfter exceeds the longest pause between retries, plus an attempt that is no effect. Another
	// replica may have taken over.
	forgetAfter = 75 * time.Second
	maxFailing  = 1000
)

// attempted records the result of one attempt at the work with the given id.
func (p *problems) attempted(id, what string, err error) { p.record(id, what, time.Now(), err) }

// delivered records the result of one delivery of a trigger. Each delivery may go to another replica,
// so the age of a send or effect decides whether the failure has lasted. A final error is not a problem
// here, because dead letters are reported separately.
func (p *problems) delivered(id, what string, header nats.Header, err error) {
	if err != nil && !wire.AsError(err).Retryable() {
		err = nil
	}
	queued := time.Now()
	if expires, err := time.Parse(time.RFC3339, header.Get(wire.HeaderExpires)); err == nil {
		queued = expires.Add(-store.TriggerWindow)
	}
	p.record(id, what, queued, err)
}

// postponed records a trigger that this build does not understand.
func (h *host) postponed(in *spec.Inbound, reason *wire.Error) {
	op := strings.Split(in.Subject, ".")[2]
	err := errOtherBuild("waits for another one to handle it: %s", reason.Message)
	if own := h.def.Ops[op]; own != nil && own.Kind == core.Private {
		err = errOtherBuild("has %s as a private op, which no caller may trigger", op)
	}
	h.problems.delivered(in.RequestID, "a send, effect or trigger for "+op, in.Header, err)
}

// began records the start of a call. Pass the result to ended.
func (p *problems) began(r running) uint64 {
	r.since = time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.runs++; p.running == nil {
		p.running = map[uint64]running{}
	}
	p.running[p.runs] = r
	return p.runs
}

func (p *problems) ended(run uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.running, run)
}

func (p *problems) record(id, what string, queued time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f, isFailing := p.failing[id]
	switch now := time.Now(); {
	case err == nil:
		delete(p.failing, id)
	case isFailing:
		p.failing[id] = failure{what, wire.AsError(err).Message, f.queued, now}
	case len(p.failing) < maxFailing:
		if p.failing == nil {
			p.failing = map[string]failure{}
		}
		p.failing[id] = failure{what, wire.AsError(err).Message, queued, now}
		p.logFailure(what, now, err)
	}
}

// logFailure logs one failure of a kind of work in each logInterval. The caller holds p.mu.
func (p *problems) logFailure(what string, now time.Time, err error) {
	maps.DeleteFunc(p.logged, func(_ string, at time.Time) bool { return now.Sub(at) >= logInterval })
	if _, isRecent := p.logged[what]; isRecent {
		return
	}

	if p.logged == nil {
		p.logged = map[string]time.Time{}
	}
	p.logged[what] = now
	p.log.Warn("background work failed; retrying", "work", what, "cause", err)
}

// list describes the oldest failure of each kind of work that has lasted, and the calls that are stuck.
func (p *problems) list(now time.Time) (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isRunning := map[string]bool{}
	for _, r := range p.running {
		isRunning[r.id] = true
	}
	oldest := map[string]failure{}
	for id, f := range p.failing {
		if now.Sub(f.last) > forgetAfter && !isRunning[id] {
			delete(p.failing, id)
		} else if o, exists := oldest[f.what]; f.last.Sub(f.queued) >= reportAfter && (!exists || f.queued.Before(o.queued)) {
			oldest[f.what] = f
		}
	}
	for _, f := range oldest {
		all = append(all, fmt.Sprintf("%s has been pending since %s, and fails: %s", f.what, f.queued.UTC().Format(time.RFC3339), f.message))
	}
	stuck := map[string]running{}
	for _, r := range p.running {
		if o, exists := stuck[r.kind+r.name]; now.Sub(r.since) >= r.limit+reportAfter && (!exists || r.since.Before(o.since)) {
			stuck[r.kind+r.name] = r
		}
	}
	for what, r := range stuck {
		all = append(all, fmt.Sprintf("%s has not returned since %s, for the key %q; fix it, and restart the replica", what, r.since.UTC().Format(time.RFC3339), r.key))
	}
	slices.Sort(all)
	return all
}
