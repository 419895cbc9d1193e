package hosting

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/fn/budget"
	"muster/internal/fn/child"
	"muster/internal/fn/core"
	"muster/internal/fn/fetch"
	"muster/internal/fn/host"
	"muster/internal/fn/sandbox"
	"muster/wire"
)

// instance is one version of a function on this node. It is loaded, may then be activated, and ends some
// time after it is retired.
type instance struct {
	*function
	version wire.FunctionVersion
	access  custom.Grants
	pool    *child.Pool

	retired    <-chan struct{}
	retire     context.CancelFunc
	retireSoon func()                 // retires the instance withdrawWithin after the first call
	step       atomic.Pointer[string] // of loading

	// These fields are set before loaded is closed.
	loaded   chan struct{}
	loadedAt time.Time
	err      error
	def      *core.Function
	options  host.Options

	activate     func() (first time.Time)
	activated    chan struct{}
	hasBeenReady atomic.Bool
	demand       demand

	isFetching   atomic.Bool            // checkModule is replacing a lost copy
	fetchFailure atomic.Pointer[string] // why it last failed to; nil if it did not

	faultsMu sync.Mutex
	faults   []fault
}

func startInstance(ctx context.Context, f *function, v wire.FunctionVersion, access custom.Grants, isCandidate bool) *instance {
	i := &instance{function: f, version: v, access: access, loaded: make(chan struct{}), activated: make(chan struct{})}
	ctx, i.retire = context.WithCancel(ctx)
	i.retired, i.demand.wake = ctx.Done(), make(chan struct{}, 1)
	i.activate = sync.OnceValue(func() time.Time {
		close(i.activated)
		return time.Now()
	})
	i.retireSoon = sync.OnceFunc(func() { time.AfterFunc(withdrawWithin, i.retire) })
	i.step.Store(new("waiting for its turn"))
	i.pool = child.New(child.Config{
		Budget: f.host.budget.processes, Compiles: sandbox.Compiles,
		Sandboxed: true, Fault: i.noteFault, Log: func() io.Writer { return &lineWriter{log: &f.log, version: v.Number} },
		Command: func() (*exec.Cmd, error) { // the copy may have been deleted
			path, err := f.host.fetchModule(context.WithoutCancel(ctx), v.SHA256, false)
			if err != nil {
				return nil, err
			}
			return sandbox.Command(path, path+compiledSuffix)
		},
	})
	f.host.tasks.Go(func() { i.run(ctx, isCandidate) })
	return i
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (i *instance) isLoaded() bool  { return isClosed(i.loaded) }
func (i *instance) isActive() bool  { return isClosed(i.activated) }
func (i *instance) isRetired() bool { return isClosed(i.retired) }

// exceeds reports whether the instance's NATS user has a grant that is not among grants.
func (i *instance) exceeds(grants wire.FunctionGrants) bool {
	has := wire.FunctionGrants{Sends: i.access.Sends, Events: i.access.Events, Subjects: i.access.Sources}
	return deployment.Lack(i.name, has, grants) != ""
}

func (i *instance) run(ctx context.Context, isCandidate bool) {
	defer func() {
		i.pool.Close()
		i.forget(i)
		i.host.pruneModules()
	}()
	dial, logout, err := i.host.Login(i.name, i.access)
	if i.err = err; err == nil {
		defer logout()
		log := slog.New(warnings{i.host.Log.Handler()})
		i.options = host.Options{Dial: dial, Log: log, Version: fmt.Sprintf("0.0.0+v%d", i.version.Number), Hosted: true}
		i.def, i.err = i.load(ctx, isCandidate)
	}
	i.loadedAt = time.Now()
	close(i.loaded)
	signal(i.function.wake)
	select {
	case <-ctx.Done():
	case <-i.activated:
		i.serveOnDemand(ctx)
	}
}

// load runs the module once, and returns its definition.
func (i *instance) load(ctx context.Context, isCandidate bool) (*core.Function, error) {
	defer context.AfterFunc(ctx, i.pool.Close)() // ends a compilation

	// A starting node loads all its functions, and most of them get no request soon.
	endTurn := func() {}
	if !isCandidate {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case i.host.loads <- struct{}{}:
			endTurn = sync.OnceFunc(func() { <-i.host.loads })
			defer endTurn()
			defer i.pool.StopIdle()
		}
	}

	i.step.Store(new("fetching the module"))
	path, err := i.host.fetchModule(ctx, i.version.SHA256, true)
	if err != nil {
		return nil, err
	}
	if cmd, err := sandbox.Command(path, path+compiledSuffix); err == nil && sandbox.Compiles(cmd) {
		endTurn() // the budget limits compilations, and scripts must not wait behind them
	}

	i.step.Store(new("compiling"))
	def, err := core.FromMeteredGuest(i.pool.Ask, budget.Checks(i.name))
	switch {
	case isTransient(err):
		return nil, err
	case err != nil:
		return nil, wire.Errorf(wire.InvalidRequest, "%s", messageOf(err))
	case def.Name != i.name:
		return nil, wire.Errorf(wire.InvalidRequest, "the module is the function %s", def.Name)
	}
	i.step.Store(new("verifying"))
	def.Fetcher = i.host.budget.fetches.Wrap(i.name, fetch.New(i.host.secrets, i.allowFetch))
	return def, nil
}

// allowFetch reads the current grants, so that withdrawing one also stops the fetches that are queued.
func (f *function) allowFetch(request wire.Fetch) error {
	grants := f.current().record.Grants
	if origin, err := custom.OriginOf(request.URL); err != nil || !slices.Contains(grants.Origins, origin) {
		return fmt.Errorf("the function is not granted the origin %s", origin)
	}
	for _, secret := range request.Secrets {
		if !slices.Contains(grants.Secrets, secret.Name) {
			return fmt.Errorf("the function is not granted the secret %s", secret.Name)
		}
	}
	return nil
}

// fault counts the processes that the guest has lost for one reason.
type fault struct {
	text  string
	count int
	last  time.Time
}

const (
	faultLifetime = 5 * time.Minute // in status
	maxFaults     = 5
)

func (i *instance) noteFault(text string) {
	i.log.add(i.version.Number, "muster: "+text)
	i.metrics.faults.Add(1)
	i.faultsMu.Lock()
	defer i.faultsMu.Unlock()
	latest := fault{text, 1, time.Now()}
	i.faults = slices.DeleteFunc(i.faults, func(f fault) bool {
		isOld := latest.last.Sub(f.last) > faultLifetime
		if f.text == text && !isOld {
			latest.count += f.count
		}
		return f.text == text || isOld
	})
	i.faults = slices.Insert(i.faults[:min(len(i.faults), maxFaults-1)], 0, latest)
}

func (i *instance) problems(now time.Time) (all []string) {
	i.faultsMu.Lock()
	defer i.faultsMu.Unlock()
	for _, f := range i.faults {
		if times := fmt.Sprint(f.count, " times, last"); now.Sub(f.last) <= faultLifetime {
			if f.count == 1 {
				times = "once,"
			}
			all = append(all, fmt.Sprintf("%s (%s at %s)", f.text, times, f.last.UTC().Format(time.RFC3339)))
		}
	}
	if problem := i.checkModule(); problem != "" {
		all = append(all, problem)
	}
	return append(all, i.demand.problems()...)
}
