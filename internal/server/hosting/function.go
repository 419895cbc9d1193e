package hosting

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/internal/deployment"
	"muster/internal/fn/core"
	"muster/internal/fn/host"
	"muster/runtime/backoff"
	"muster/runtime/store"
	"muster/wire"
)

// This file brings the instances of one function in line with its record.

const (
	// readyWithin is how long the old version keeps serving beside a new one that is not ready.
	readyWithin = 10 * time.Second
	// withdrawWithin is how long an instance keeps a withdrawn grant, so that its successor can take over.
	withdrawWithin = 3 * time.Second
	// verifyWithin is how long a node tries to verify a candidate before it refuses it for a fault of its own.
	verifyWithin = time.Minute
)

// stored is the latest readable record of a function.
type stored struct {
	record   *deployment.Record
	revision uint64
	corrupt  string // why a later revision is unreadable
}

// function is one hosted function on this node.
type function struct {
	host    *Host
	name    string
	wake    chan struct{}
	log     guestLog
	metrics metrics

	mu        sync.Mutex
	stored    stored
	instances []*instance // only run changes the list
	progress  progress
	outdate   context.CancelFunc // ends the verification of a candidate; nil before the first

	// Only run uses these fields.
	failures     int // of the live version, in a row
	attempt      int // the one whose candidate is being verified
	failingSince time.Time
}

// progress is the result of a reconcile pass.
type progress struct {
	revision uint64 // of the record that it has seen
	waitsFor *instance
	step     string // unless waitsFor has its own
	problem  string
}

func newFunction(h *Host, name string) *function {
	return &function{host: h, name: name, wake: make(chan struct{}, 1), stored: stored{record: &deployment.Record{}}}
}

// store keeps the previous record if r is unreadable, so that the function keeps serving.
func (f *function) store(r wire.Revision) {
	record, err := &deployment.Record{}, error(nil)
	if !r.Absent() {
		record, err = deployment.Decode(r.Value)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.stored.corrupt = store.Corrupt(wire.BucketDeployments, r, err).Message
	} else {
		f.stored = stored{record: record, revision: r.Revision}
	}
	if f.outdate != nil {
		f.outdate()
	}
}

func (f *function) current() stored {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stored
}

func (f *function) snapshot() []*instance {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.instances)
}

func (f *function) run(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done(): // which also retires the instances
			return
		case <-f.wake:
		case <-retry:
		}
		s := f.current()
		p, pause := f.reconcile(ctx, s.record)
		p.revision, retry = s.revision, nil
		f.mu.Lock()
		f.progress = p
		f.mu.Unlock()
		if pause > 0 {
			retry = time.After(pause)
		}
	}
}

// instanceOf returns the instance of a version, or nil for the zero value. It starts to load a missing one.
func (f *function) instanceOf(ctx context.Context, v wire.FunctionVersion, r *deployment.Record) *instance {
	if v.Number == 0 {
		return nil
	}
	access := deployment.Access(r.Grants) // NATS sets permissions only when a client connects
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, i := range f.instances {
		if i.version.Number == v.Number && i.version.SHA256 == v.SHA256 && i.access.Flags() == access.Flags() && !i.isRetired() {
			return i
		}
	}
	i := startInstance(ctx, f, v, access, v.Number != r.Live)
	f.instances = append(f.instances, i)
	return i
}

// reconcile does not wait for an instance, so that a rollback can overtake a long compilation. Instances
// signal f.wake. pause is the time until the next pass, or 0 if none is needed.
func (f *function) reconcile(ctx context.Context, r *deployment.Record) (p progress, pause time.Duration) {
	live, candidate := f.instanceOf(ctx, r.Version(r.Live), r), f.instanceOf(ctx, r.Candidate, r)
	if live != nil {
		p, pause = f.serve(live, r.Grants)
	}
	isReplaced := p.step == "" && p.waitsFor == nil && p.problem == ""
	for _, i := range f.snapshot() {
		if i != live && i != candidate && (isReplaced || !i.isActive()) {
			i.retire()
		}
		if i != live && i.exceeds(r.Grants) { // even if its successor never starts
			i.retireSoon()
		}
		// A removal waits for all work, because it deletes the function's consumers.
		if i.isRetired() && (i.takesRequests() || !r.IsDeployed()) {
			p.step = cmp.Or(p.step, fmt.Sprint("stopping version ", i.version.Number))
		}
	}
	if candidate == nil {
		return p, pause
	} else if f.attempt != r.Attempt {
		f.attempt, f.failingSince = r.Attempt, time.Time{}
	}
	if !candidate.isLoaded() {
		p.waitsFor = candidate
		return p, pause
	}
	if p.step = "verifying"; f.settle(ctx, r, candidate, live, &p) != nil {
		pause = time.Second
	}
	return p, pause
}

// serve makes the live version take requests.
func (f *function) serve(live *instance, grants wire.FunctionGrants) (p progress, pause time.Duration) {
	switch {
	case !live.isLoaded():
		f.mu.Lock()
		defer f.mu.Unlock()
		return progress{waitsFor: live, problem: f.progress.problem}, 0
	case live.err != nil:
		p.problem = fmt.Sprintf("version %d does not start: %s", live.version.Number, messageOf(live.err))
		longest := time.Minute
		if code := wire.AsError(live.err).Code; code == wire.FileNotFound || code == wire.DigestMismatch { // an upload changes no record
			longest = 2 * time.Second
		}
		if pause = time.Until(live.loadedAt.Add(backoff.After(f.failures, time.Second, longest))); pause <= 0 {
			if f.failures++; f.failures == 1 {
				f.host.Log.Error("a hosted function does not start", "function", f.name, "version", live.version.Number)
			}
			live.retire()
			return p, time.Millisecond
		}
		return p, pause
	}
	f.failures = 0
	patience := readyWithin
	if deployment.Lack(f.name, live.version.Needs, grants) != "" { // it may never be ready
		patience = time.Second
	}
	if left := patience - time.Since(live.activate()); !live.hasBeenReady.Load() && left > 0 {
		return progress{step: "starting"}, left
	} else if !live.takesRequests() {
		return progress{problem: fmt.Sprintf("version %d takes no requests", live.version.Number)}, time.Second
	}
	return p, 0
}

// settle stores the verdict on a candidate that has been loaded, or has failed to load.
func (f *function) settle(parent context.Context, r *deployment.Record, candidate, live *instance, p *progress) error {
	ctx, cancel := context.WithTimeout(parent, verifyWithin)
	defer cancel()
	f.mu.Lock()
	if f.outdate = cancel; f.stored.record != r { // another node's verdict must not wait for this one
		cancel()
	}
	f.mu.Unlock()
	var needs wire.FunctionGrants
	err := candidate.err
	if err == nil {
		if needs = candidate.def.Needs(); deployment.Lack(f.name, needs, r.Grants) == "" { // else Settle refuses it
			var liveDef *core.Function
			if live != nil && live.isLoaded() && live.err == nil {
				liveDef = live.def
			}
			err = host.Verify(ctx, candidate.def, liveDef, candidate.options, r.Live == 0)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	} else if isTransient(err) {
		if f.failingSince = cmp.Or(f.failingSince, time.Now()); time.Since(f.failingSince) < verifyWithin {
			if p.step = "waiting, because " + messageOf(err); candidate.err != nil && time.Since(candidate.loadedAt) >= time.Second {
				candidate.retire()
			}
			return err
		}
	}
	var refusal string
	if err != nil {
		refusal = messageOf(err)
	}
	storing, cancelStoring := context.WithTimeout(parent, 5*time.Second)
	defer cancelStoring()
	_, err = f.host.records.Update(storing, f.name, store.Origin{}, func(d *deployment.Record, _ uint64) (bool, error) {
		return d.Candidate.SHA256 == candidate.version.SHA256 && deployment.Flags(d.Grants) == deployment.Flags(r.Grants) && d.Settle(f.name, r.Attempt, needs, refusal), nil
	})
	signal(f.host.changed)
	return err
}

// isTransient reports whether err says nothing about a module.
func isTransient(err error) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Retryable()
}

// messageOf returns the text of err for a record or a status.
func messageOf(err error) string {
	text := err.Error()
	if e, ok := err.(*wire.Error); ok { //nolint:errorlint // a wrapper has its own text
		text = e.Message
	}
	return cut(text, 2000)
}

// isLoading reports whether the live version is about to take requests for the first time.
func (f *function) isLoading() bool {
	s := f.state()
	return s.Revision < f.current().revision || s.State == wire.NodeAbsent && s.Step != "" && len(s.Problems) == 0 && f.current().record.Live > 0
}

func (f *function) state() deployment.NodeState {
	f.mu.Lock()
	p, corrupt := f.progress, f.stored.corrupt
	f.mu.Unlock()
	s := deployment.NodeState{Revision: p.revision}
	if s.State, s.Step = wire.NodeAbsent, p.step; p.waitsFor != nil {
		s.Step = *p.waitsFor.step.Load()
	}
	s.Problems = slices.DeleteFunc([]string{corrupt, p.problem}, func(problem string) bool { return problem == "" })
	for _, i := range f.snapshot() {
		if i.takesRequests() && (!i.isRetired() || s.Version == 0) {
			s.State, s.Version = i.state(), i.version.Number
			s.Unconfined = i.pool.Unconfined()
		}
		if !i.isRetired() && i.isActive() {
			s.Problems = append(s.Problems, i.problems(time.Now())...)
		}
	}
	return s
}

// forget is called by an instance that has ended.
func (f *function) forget(ended *instance) {
	f.mu.Lock()
	f.instances = slices.DeleteFunc(f.instances, func(i *instance) bool { return i == ended })
	f.mu.Unlock()
	signal(f.wake)
}
