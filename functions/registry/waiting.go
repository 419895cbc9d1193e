package registry

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"muster/internal/fn/backlog"
	"muster/internal/parallel"
	"muster/internal/release"
	"muster/runtime/spec"
	"muster/wire"
)

// This file exports the waiting work of all functions as metrics. The registry does that, because work
// also waits while its function is down.

// surveyLifetime lets the gauges of one scrape share a survey.
const surveyLifetime = 3 * time.Second

func (r *registry) backlogOf(function string) backlog.Backlog {
	return backlog.Of(r.bus.Account(), function, r.now)
}

// hasOldReplica reports whether one of the replicas neither pauses nor counts its overdue timers.
func hasOldReplica(replicas map[string]replica) bool {
	return lowestLevel(release.State{Level: release.PendingKeys}, replicas).Level < release.PendingKeys
}

// surveyCache holds the latest survey of all functions.
type surveyCache struct {
	running singleflight.Group
	latest  atomic.Pointer[survey]
}

type survey struct {
	waiting    []wire.WaitingWork
	byFunction map[string][]wire.WaitingWork
	at         time.Time
}

func (r *registry) waitingGauges() []spec.Gauge {
	gauge := func(name, help string, fold func(int, wire.WaitingWork) int) spec.Gauge {
		return spec.Gauge{Name: name, Help: help, Label: "kind", Values: backlog.Kinds, Count: func(ctx context.Context) (map[string]int, error) {
			all, err := r.allWaiting(ctx)
			values := map[string]int{}
			for _, w := range all {
				values[w.Kind] = fold(values[w.Kind], w)
			}
			return values, err
		}}
	}

	return []spec.Gauge{
		gauge("muster_waiting_work", "Unfinished work of all custom functions.", func(sum int, w wire.WaitingWork) int {
			return sum + int(w.Count)
		}),
		gauge("muster_waiting_work_age_seconds", "Age of the oldest unfinished work of any custom function.", func(age int, w wire.WaitingWork) int {
			return max(age, int(r.now().Sub(w.Since).Seconds()))
		}),
		gauge("muster_stalled_work", "Unfinished work of all custom functions that is old and not moving.", func(sum int, w wire.WaitingWork) int {
			if !w.Stalled {
				return sum
			}
			return sum + int(w.Count)
		}),
	}
}

func (r *registry) allWaiting(ctx context.Context) ([]wire.WaitingWork, error) {
	if s := r.surveys.latest.Load(); s != nil && time.Since(s.at) < surveyLifetime {
		return s.waiting, nil
	}

	_, err, _ := r.surveys.running.Do("", func() (any, error) { return nil, r.surveyAll(ctx) })
	if err != nil {
		return nil, err
	}
	return r.surveys.latest.Load().waiting, nil
}

func (r *registry) surveyAll(ctx context.Context) error {
	// Without this check, an outage would make each gauge wait for its timeout.
	if err := r.bus.Bucket(spec.Functions).Usable(); err != nil {
		return err
	}
	names, err := r.names(ctx)
	if err != nil {
		return err
	}
	each, err := parallel.Map(ctx, names, r.waitingOf)
	if err != nil {
		return err
	}

	s := &survey{byFunction: map[string][]wire.WaitingWork{}, at: time.Now()}
	for i, waiting := range each {
		s.byFunction[names[i]] = waiting
		s.waiting = append(s.waiting, waiting...)
	}
	r.surveys.latest.Store(s)
	return nil
}

func (r *registry) waitingOf(ctx context.Context, function string) ([]wire.WaitingWork, error) {
	p, err := r.presenceOf(ctx, function)
	if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
		return nil, err
	}
	if err == nil && p.isRemoved() {
		return nil, nil
	}

	isRunning := p.isDeployed || len(p.replicas) > 0
	s := r.backlogOf(function).Survey(ctx, isRunning && !hasOldReplica(p.replicas))

	// A failure, which status shows, must neither look like "no work" nor hide the work of other functions.
	if earlier := r.surveys.latest.Load(); len(s.Failures) > 0 && earlier != nil && len(earlier.byFunction[function]) > len(s.Waiting) {
		return earlier.byFunction[function], ctx.Err()
	}
	return s.Waiting, ctx.Err()
}

// presence is what the registry's records say about a function, without asking the nodes.
type presence struct {
	isRegistered, isDeployed bool
	replicas                 map[string]replica // those outside the nodes
}

func (p presence) isRemoved() bool { return !p.isRegistered && !p.isDeployed }

func (r *registry) presenceOf(ctx context.Context, function string) (presence, error) {
	stored, err := r.entries.View(ctx, function)
	if err != nil {
		return presence{}, err
	}

	p := presence{isRegistered: stored.Revision != 0, replicas: stored.Doc.live(r.now())}
	if r.nodes == nil {
		return p, nil
	}
	deployed, err := r.deployments.View(ctx, function)
	p.isDeployed = err == nil && deployed.Doc.IsDeployed()
	return p, err
}
