package app

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/app/internal/machine"
	"muster/internal/parallel"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file is the reconcile loop. Each pass observes all apps and hives, and executes one decision for
// each app.

const (
	// changePollInterval is how often the loop checks whether a bucket has changed. That check uses
	// the bus's own polls, and sends no request.
	changePollInterval = 250 * time.Millisecond
	// fullPassInterval is the longest time between passes while any app exists.
	fullPassInterval = 30 * time.Second
	// After a pass, the loop rests for restFactor times its duration, up to maxRest, so that it takes
	// only part of a core however large the fleet is.
	restFactor = 2
	maxRest    = time.Second

	errorPause       = time.Second
	observeTimeout   = 10 * time.Second
	errorLogInterval = 30 * time.Second

	maxConcurrentApps   = 8
	maxConcurrentWrites = 64
	// writeWindow is how long a pass keeps starting an app's writes. The next pass does the rest.
	writeWindow = time.Second
)

// run reconciles the apps until ctx is done.
func (f *function) run(ctx context.Context) {
	var seen [3]index.Extent
	var due, loggedAt time.Time
	for wait := changePollInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-f.changed:
			due = time.Now()
		case <-time.After(wait):
		}
		wait = changePollInterval
		extents, start := f.extents(), time.Now()
		if !f.preferred.Load() || f.bucket.Usable() != nil || extents == seen && (due.IsZero() || start.Before(due)) {
			continue
		}
		recheck, err := f.reconcile(ctx)
		if seen, due = extents, (time.Time{}); err != nil {
			if recheck = errorPause; ctx.Err() == nil && time.Since(loggedAt) > errorLogInterval {
				loggedAt = time.Now()
				f.Log.Warn("cannot reconcile the apps; will retry", "cause", err)
			}
		}
		if recheck > 0 {
			due, wait = time.Now().Add(recheck), min(recheck, wait)
		}
		wait = max(wait, min(restFactor*time.Since(start), maxRest))
	}
}

// extents returns a value that changes with every write that may concern an app.
func (f *function) extents() (all [3]index.Extent) {
	for i, bucket := range []spec.BucketSpec{spec.Apps, spec.Labels, spec.Wanted} {
		extent, _ := f.Bus.Bucket(bucket).LastExtent() // on an error, the pass fails too
		if all[i] = (index.Extent{Era: extent.Era, Last: extent.Last}); len(f.catalog.entries()) == 0 {
			break
		}
	}
	return all
}

// reconcile runs one pass. It returns when the next one is due even without a change, or 0 for never.
func (f *function) reconcile(ctx context.Context) (recheck time.Duration, err error) {
	observeCtx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	if err := f.catalog.Sync(observeCtx); err != nil {
		return 0, err
	}
	apps := slices.DeleteFunc(f.catalog.entries(), func(e entry) bool { return e.app == nil || e.app.Paused })
	if len(apps) == 0 {
		return 0, nil
	}
	rollouts, rolloutErrs := make([]map[string]wire.RolloutStatus, len(apps)), make([]error, len(apps))
	_ = parallel.ForEach(len(apps), parallel.MaxReads, func(i int) error { // one app's error must not stop the others
		rollouts[i], rolloutErrs[i] = f.readRollouts(observeCtx, apps[i].app.Rollouts())
		return nil
	})
	cache := f.fleet()
	if err := cmp.Or(cache.sync(observeCtx), f.catalog.Sync(observeCtx)); err != nil {
		return 0, err
	}
	// A process that is suspended during a pass must not act on what it saw before.
	ctx, cancel = context.WithTimeout(ctx, machine.RequestTimeout)
	defer cancel()
	rechecks, now := make([]time.Duration, len(apps)), f.now()
	first := rand.N(len(apps)) // if the time runs out, each pass leaves out other apps
	err = parallel.ForEach(len(apps), maxConcurrentApps, func(i int) (err error) {
		i = (first + i) % len(apps)
		switch e := apps[i]; {
		case !f.catalog.isCurrent(e) || ctx.Err() != nil:
			rechecks[i] = time.Millisecond
		case rolloutErrs[i] != nil:
			rechecks[i], err = errorPause, f.save(ctx, e, withProblem(e.app.Clone(), rolloutErrs[i]))
		default:
			rechecks[i], err = f.execute(ctx, e, machine.Decide(e.app, cache.observe(e.name, e.app.Select, rollouts[i], f.catalog.latestRestore(), now)))
		}
		return err
	})
	return slices.Min(append(slices.DeleteFunc(rechecks, func(d time.Duration) bool { return d == 0 }), fullPassInterval)), err
}

// readRollouts returns the status of those of the named rollouts that exist.
func (f *function) readRollouts(ctx context.Context, names []string) (map[string]wire.RolloutStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, machine.RequestTimeout/2)
	defer cancel()
	all := map[string]wire.RolloutStatus{}
	for _, name := range names {
		var status wire.RolloutStatus
		if err := f.ask(ctx, wire.Rollout, "status", name, nil, &status); err == nil {
			all[name] = status
		} else if wire.AsError(err).Code != wire.RolloutNotFound {
			return all, err
		}
	}
	return all, nil
}

// execute saves a decision or sends its requests, and returns when the next decision is due.
func (f *function) execute(ctx context.Context, e entry, d machine.Decision) (time.Duration, error) {
	if d.Save != nil || d.Delete {
		return time.Millisecond, f.save(ctx, e, d.Save)
	}
	next := e.app.Clone()
	var problem error
	for _, r := range d.Rollouts {
		request := requestBody[*wire.RolloutStart]{app: e.name, body: r.Start}
		if r.Start != nil { // a delayed repeat must not start a rollout that has since been removed
			request.id = wire.TriggerID(e.app.ID, r.Name)
		}
		if err := f.ask(ctx, wire.Rollout, r.Op, r.Name, request, nil); err != nil && !next.Rejected(e.name, r, wire.AsError(err), f.now()) {
			problem = cmp.Or(problem, fmt.Errorf("%s rollout %s: %w", r.Op, r.Name, err))
		}
	}
	if problem = cmp.Or(f.writeHives(ctx, e.name, d.Writes), problem); problem != nil {
		d.Recheck = errorPause
	}
	if f.pollRuns(ctx, e.name, d.Runs, next); ctx.Err() != nil { // a request that was cut short is no problem of the app
		return errorPause, nil //nolint:nilerr // see above
	}
	return d.Recheck, f.save(ctx, e, withProblem(next, problem))
}

// writeHives returns the error of the first hive, by name, whose write failed.
func (f *function) writeHives(ctx context.Context, app string, writes []machine.Write) error {
	var mu sync.Mutex
	var failed string
	var failure error
	start := time.Now()
	_ = parallel.ForEach(len(writes), maxConcurrentWrites, func(i int) error {
		if w := writes[i]; time.Since(start) < writeWindow {
			body := wire.Apply{Agents: map[string]*wire.Agent{app: &w.Agent}, IfRevision: &w.IfRevision, Reply: wire.ReplyBrief}
			err := f.ask(ctx, wire.Declare, "apply", w.Hive, requestBody[wire.Apply]{app: app, body: body}, nil)
			mu.Lock()
			defer mu.Unlock()
			if err != nil && wire.AsError(err).Code != wire.RevisionMismatch && (failure == nil || w.Hive < failed) {
				failed, failure = w.Hive, fmt.Errorf("declare the agent on hive %s: %w", w.Hive, err)
			}
		}
		return nil
	})
	return failure
}

// withProblem sets the problem that the app's status shows. Overload and lost races are transient.
func withProblem(a *machine.App, err error) *machine.App {
	if err == nil {
		a.Problem = ""
	} else if code := wire.AsError(err).Code; code != wire.Busy && code != wire.Contended {
		a.Problem = shorten("cannot proceed: " + err.Error())
	}
	return a
}

// save replaces the revision e of an app by next, or deletes it if next is nil. It does nothing if the
// app has changed since.
func (f *function) save(ctx context.Context, e entry, next *machine.App) error {
	if next != nil && bytes.Equal(next.Encode(), e.app.Encode()) {
		return nil
	}
	result, err := f.records.UpdateAlone(ctx, e.name, store.Origin{}, func(a *machine.App, at store.Position) (store.Decision, error) {
		if at.Revision != e.revision || next == nil {
			return store.Decision{Removed: at.Revision == e.revision}, nil
		}
		*a = *next
		return store.Decision{Changed: true}, nil
	})
	if result.Changed && next != nil && len(next.Changes) > 0 && !next.ChangedAt.Equal(e.app.ChangedAt) {
		f.Log.Info("app changed", "app", e.name, "change", next.Changes[0].Change)
	}
	return err
}

// ask sends a request to another function. Its error is always a [*wire.Error].
func (f *function) ask(ctx context.Context, function, op, name string, body, reply any) error {
	err := f.Bus.Ask(ctx, wire.Subject(function, op, name), body, reply)
	if errors.Is(err, wire.ErrSilent) {
		return wire.Errorf(wire.Unavailable, "the function %s does not reply; check that a replica serves it", function).Because(err)
	}
	return err
}

// requestBody is the body of a request that an app makes, with the headers that attribute it to the app.
type requestBody[T any] struct {
	app, id string
	body    T
}

func (r requestBody[T]) Headers() map[string]string {
	headers := map[string]string{wire.HeaderApp: r.app}
	if r.id != "" {
		headers[wire.HeaderRequestID] = r.id
	}
	return headers
}

func (r requestBody[T]) MarshalJSON() ([]byte, error) {
	text, err := json.Marshal(r.body, json.Deterministic(true), jsontext.PreserveRawStrings(true))
	if string(text) == "null" {
		text = []byte("{}")
	}
	return text, err
}
