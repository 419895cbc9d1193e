package host

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/store"
	"muster/wire"
)

// problems tracks background work that keeps failing, for `muster status`. Such work does not make a
// replica unready, because the replica can still serve requests.
type problems struct {
	log *slog.Logger

	mu      sync.Mutex
	failing map[string]failure // by the id of the work
}

type failure struct {
	what, message string
	queued, last  time.Time // when the work began to wait, and when its latest attempt failed
}

const (
	reportAfter = 10 * time.Second
	// forgetAfter exceeds the longest attempt plus the longest pause between retries. Another replica
	// may have taken over.
	forgetAfter = effectTimeout + 45*time.Second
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
		p.log.Warn("background work failed; retrying", "work", what, "cause", err)
	}
}

// list describes the oldest failure of each kind of work that has lasted.
func (p *problems) list(now time.Time) (all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	oldest := map[string]failure{}
	for id, f := range p.failing {
		if now.Sub(f.last) > forgetAfter {
			delete(p.failing, id)
		} else if o, exists := oldest[f.what]; f.last.Sub(f.queued) >= reportAfter && (!exists || f.queued.Before(o.queued)) {
			oldest[f.what] = f
		}
	}
	for _, f := range oldest {
		all = append(all, fmt.Sprintf("%s has been pending since %s, and fails: %s", f.what, f.queued.UTC().Format(time.RFC3339), f.message))
	}
	slices.Sort(all)
	return all
}
