package level

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/deployment"
	"muster/internal/release"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

const (
	pollInterval  = 2 * time.Second
	startInterval = 20 * time.Millisecond // while readiness waits for the first pass
	passTimeout   = 4 * time.Second
)

// Config describes a process that serves built-in functions.
type Config struct {
	Bus       *runtime.Bus
	Log       *slog.Logger
	Started   time.Time        // precedes the creation of any stream by this process
	Raises    bool             // the process serves the registry, which owns the level's bucket
	Functions []string         // the names of all built-in functions
	Nodes     deployment.Nodes // nil for `muster serve`
}

type keeper struct {
	Config
	hasChecked atomic.Bool // the first pass has ended

	mayRead   bool // the NATS user is known to have the permission
	hasPassed bool // a pass has succeeded, so the installation no longer counts as new

	clearSince time.Time // since when every survey has found only current replicas
	clearLink  uint64    // the connection on which it did; see [runtime.Bus.Link]
}

// Keep adds the task that keeps [runtime.Bus.Level] current to the first function that a process serves.
// That function is not ready before the level has been checked.
func Keep(first *runtime.Function, c Config) {
	k := &keeper{Config: c}
	first.Tasks = append(first.Tasks, k.run)

	ready := first.Ready
	first.Ready = func() (checks []runtime.Check) {
		if ready != nil {
			checks = ready()
		}
		return append(checks, k.checks()...)
	}
}

func (k *keeper) checks() []runtime.Check {
	if err := k.Bus.Level().Outdated(); err != nil {
		return []runtime.Check{{Name: "level", Detail: err.Error()}}
	}
	if !k.hasChecked.Load() {
		return []runtime.Check{{Name: "level", Detail: "not checked yet"}}
	}
	return nil
}

// errStarting means that a pass should be repeated soon, because the process cannot use NATS yet.
var errStarting = errors.New("this replica is waiting for NATS")

func (k *keeper) run(ctx context.Context) {
	for early := startInterval; ; {
		before := k.Bus.Level().State()
		err := k.pass(ctx)
		if ctx.Err() != nil {
			return
		}

		if err == nil {
			k.hasPassed = true
		} else {
			k.noteFailure(err)
		}

		// A new installation on several servers has streams without a leader at first.
		pause := pollInterval
		isEarly := err != nil && k.Raises && k.mayRead && time.Since(k.Started) < 2*passTimeout
		if !k.hasChecked.Load() && (isEarly || errors.Is(err, errStarting)) {
			pause = early
			early = min(early+startInterval, pollInterval/8)
		} else if s := k.Bus.Level().State(); !k.hasChecked.Swap(true) || s != before {
			k.Log.Info("cluster level", "at", s.Level, "held", s.Held, "waiting", s.Waiting)
		}

		if !ctxtime.Sleep(ctx, pause) {
			return
		}
	}
}

// noteFailure shows the error of a pass in status and in refusals, if it keeps the level down.
func (k *keeper) noteFailure(err error) {
	k.clearSince = time.Time{}

	if s := k.Bus.Level().State(); mayRise(s) {
		s.Waiting = "a check has failed: " + err.Error()
		k.Bus.Level().Set(s)
	}
}

// pass reads the level, and raises it if this process may.
func (k *keeper) pass(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()

	stored, err := k.read(ctx)
	if err != nil {
		return err
	}

	// The stored level is below a known one only after a stale read, or if its bucket was lost.
	gate := k.Bus.Level()
	known := gate.State().Level
	if stored.Level >= known {
		gate.Set(stored.State)
	}
	if !k.Raises || stored.Level >= known && !mayRise(stored.State) {
		k.clearSince = time.Time{}
		return nil
	}
	return k.raise(ctx, known)
}

func (k *keeper) read(ctx context.Context) (Record, error) {
	ctx, cancel := context.WithTimeout(ctx, k.Bus.Account().Link().Timeout())
	defer cancel()

	nc := k.Bus.Conn()
	if !nc.IsConnected() {
		return Record{}, errStarting
	}

	if !k.mayRead {
		if err := checkPermitted(ctx, nc, wire.APIMessageGet(Stream)); err != nil {
			return Record{}, err
		}
		k.mayRead = true
	}
	return Read(ctx, nc)
}

// raise stores the current level, or else the obstacle and at least the level known.
func (k *keeper) raise(ctx context.Context, known int) error {
	bucket := k.Bus.Bucket(spec.Functions)
	if err := bucket.Usable(); err != nil {
		if bucket.Forbidden() {
			return err
		}
		return errStarting
	}

	var isNew, isForming bool
	if !k.hasPassed {
		age, err := k.installationAge(ctx)
		if err != nil {
			return err
		}
		isNew = age <= time.Since(k.Started) // so no older release has served here
		isForming = k.Nodes != nil && age < passTimeout
	}

	var obstacle string
	if !isNew {
		obstacle = k.survey(ctx)
	}

	s, err := update(ctx, k.Bus.Conn(), func(s release.State) release.State {
		s.Level = max(s.Level, known)
		return advance(s, obstacle)
	})
	if err != nil {
		return err
	}

	k.Bus.Level().Set(s)
	if isForming && mayRise(s) { // the node that began the installation is about to raise the level
		return errStarting
	}
	return nil
}
