package sled

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/edge/hook"
	"muster/internal/ctxtime"
	"muster/wire"
)

// hookRunner runs the on-start, on-network and on-leave hooks, one at a time. Requests from the
// control plane trigger them.
//
// A run outlives the request that triggered it, and a retry of that request waits for the same run.
// A hook can therefore succeed even if it takes longer than any request's deadline. A run becomes
// obsolete when the sled is reset, or when a newer network config replaces the one that the run
// applies. An obsolete run is canceled after a grace period, so that a hung command does not block
// the other hooks forever.
type hookRunner struct {
	mu            sync.Mutex
	runs          map[string]*hookRun // queued, running and failed runs, by a key that identifies the work
	stopped       bool                // stop was called; no new runs are accepted
	execMu        sync.Mutex          // held while a hook executes
	obsoleteGrace time.Duration       // a field so that tests can override it
	work          sync.WaitGroup
}

const (
	// defaultObsoleteGrace is how long an obsolete run may continue. The command may just be slow,
	// and killing it would leave its work half done. Package hive uses the same period for its
	// hooks.
	defaultObsoleteGrace = 30 * time.Second
	// slowRunAfter applies to the rerun of a failed hook, and counts from when it was queued. Once
	// it has passed, errUnfinished adds "has not finished" to the previous run's error.
	slowRunAfter = time.Minute
)

// hookRun is one execution of a hook.
type hookRun struct {
	needed    func() bool // returns false once the run is obsolete
	cancel    context.CancelFunc
	createdAt time.Time
	running   atomic.Bool   // the run has acquired execMu and is no longer queued
	prevErr   error         // error of the previous run with the same key, if any
	done      chan struct{} // closed when the run finishes
	err       error         // valid once done is closed
}

func newHookRunner() *hookRunner {
	return &hookRunner{runs: map[string]*hookRun{}, obsoleteGrace: defaultObsoleteGrace}
}

func errStopping() error {
	return wire.Errorf(wire.Unavailable, "the sled is stopping").With("reason", wire.NotConnected)
}

// run queues do, or joins the unfinished run with the same key, and returns its result. If ctx is
// done first, run returns an error, but the run continues until it finishes or is canceled as
// obsolete. needed reports whether the work is still required.
func (h *hookRunner) run(ctx context.Context, key string, needed func() bool, do func(context.Context) error) error {
	h.mu.Lock()
	if h.stopped {
		h.mu.Unlock()
		return errStopping()
	}
	r := h.runs[key]
	if r == nil || r.finished() {
		r = h.launch(ctx, key, needed, do)
	}
	h.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return r.errUnfinished()
	}
}

// launch queues a new run. A failed run stays in h.runs while it is needed, so that the next run
// can report its error. h.mu must be held.
func (h *hookRunner) launch(ctx context.Context, key string, needed func() bool, do func(context.Context) error) *hookRun {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r := &hookRun{needed: needed, cancel: cancel, createdAt: time.Now(), done: make(chan struct{})}
	if last := h.runs[key]; last != nil {
		r.prevErr = last.err
	}
	h.runs[key] = r
	h.work.Go(func() {
		defer cancel()
		h.execMu.Lock()
		defer h.execMu.Unlock()
		r.running.Store(true)
		err := do(ctx)
		h.mu.Lock()
		defer h.mu.Unlock()
		if r.err = err; err == nil || !needed() {
			delete(h.runs, key)
		}
		close(r.done)
	})
	return r
}

func (r *hookRun) finished() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// errUnfinished returns the error for a caller that stops waiting for r. If the previous run
// failed, it returns that run's error, because all callers may have timed out before that run
// ended. The error's text stays the same until slowRunAfter has passed, because every change of a
// sled's error text costs the control plane a write.
func (r *hookRun) errUnfinished() error {
	message := "the request is saved and the sled's hook command is still running; retry to get the result"
	switch {
	case r.prevErr != nil && time.Since(r.createdAt) < slowRunAfter:
		return r.prevErr
	case r.prevErr != nil:
		message = "the hook command has not finished after a minute; previous attempt: " + wire.AsError(r.prevErr).Message
	case !r.running.Load():
		message = "the request is saved and the sled's hook command is queued behind another; retry to get the result"
	}
	return wire.Errorf(wire.DeadlineExceeded, "%s", message).With("outcome", wire.Recorded)
}

// failure describes a needed run that has failed or is taking long, and names its kind.
func (h *hookRunner) failure() (kind, problem string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(h.runs)) {
		r := h.runs[key]
		kind, _, _ = strings.Cut(key, " ")
		switch err := cmp.Or(r.err, r.prevErr); {
		case !r.needed():
		case err != nil:
			return kind, wire.AsError(err).Message
		case r.running.Load() && time.Since(r.createdAt) >= slowRunAfter:
			return kind, "the on-" + kind + " command has not finished after a minute"
		}
	}
	return "", ""
}

// hasQueued reports whether a needed run whose key starts with kind is waiting to execute.
func (h *hookRunner) hasQueued(kind string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, r := range h.runs {
		if strings.HasPrefix(key, kind) && !r.running.Load() && r.needed() {
			return true
		}
	}
	return false
}

// cancelObsolete must be called after each state change. It drops obsolete runs that have finished,
// and schedules the others to be canceled after the grace period.
func (h *hookRunner) cancelObsolete() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, r := range h.runs {
		switch {
		case r.needed():
		case r.finished():
			delete(h.runs, key)
		default:
			time.AfterFunc(h.obsoleteGrace, func() {
				if !r.needed() {
					r.cancel()
				}
			})
		}
	}
}

// stopOrphans terminates hook commands that a previous process of this sled left running when it
// died. It does so in the background, and no hook runs until they have exited.
func (h *hookRunner) stopOrphans(log *slog.Logger, owner string) {
	orphans := hook.Orphans(owner)
	if len(orphans) == 0 {
		return
	}
	h.execMu.Lock()
	h.work.Go(func() {
		defer h.execMu.Unlock()
		for _, o := range orphans {
			log.Warn("terminating a hook command left running by a previous process of this sled", "rack", o.Getenv("MUSTER_RACK_ID"))
			o.Stop()
		}
	})
}

// hookOwner returns the tag that marks this sled's hook processes, by which stopOrphans finds them
// after a restart.
func (s *Sled) hookOwner() string {
	dir, err := filepath.Abs(s.Dir)
	if err != nil {
		dir = s.Dir
	}
	return hook.Owner("sled", s.Baseboard.String(), dir)
}

// stop rejects new runs, cancels the existing ones and waits for them to finish.
func (h *hookRunner) stop() {
	h.mu.Lock()
	h.stopped = true
	h.mu.Unlock()
	h.cancelAll()
	h.work.Wait()
}

// cancelAll cancels the contexts of all running and queued runs. The callers that wait for those
// runs get an error, and retry the work that is still needed.
func (h *hookRunner) cancelAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.runs {
		r.cancel()
	}
}

// startAgent runs the on-start hook for r and saves the success in the state. It skips a hook that
// has already succeeded, unless rerun is true.
func (s *Sled) startAgent(ctx context.Context, r wire.StartSled, rerun bool) error {
	needed := func() bool { a := s.state.Load().agent; return a != nil && a.request == r }
	return s.hooks.run(ctx, "start "+r.Body.RackID+" "+r.Body.ID, needed, func(ctx context.Context) error {
		if a := s.state.Load().agent; a == nil || a.request != r || a.started && !rerun {
			return nil // already started, or the sled was reset
		}
		if err := s.runHook(ctx, "on-start", s.OnStart, r.Body, nil, nil); err != nil {
			return err
		}
		return s.update(func(cur *state) (*state, error) { return cur.markStarted(r), nil })
	})
}

// applyNetwork runs the on-network hook for r and saves the success in the state. It skips the hook
// if r has already been applied, or is no longer the desired config, so that an old config never
// overwrites a newer one. If the hook fails while r is on trial, the sled rolls back to the last
// confirmed config.
func (s *Sled) applyNetwork(ctx context.Context, r wire.SledNetworkConfig) error {
	generation := strconv.FormatUint(r.Generation, 10)
	key := "network " + r.RackID + " " + generation + " " + string(encodeNetwork(r.Config))
	needed := func() bool { return s.state.Load().isPendingNetwork(r) }
	return s.hooks.run(ctx, key, needed, func(ctx context.Context) error {
		cur := s.state.Load()
		if !cur.isPendingNetwork(r) {
			// r was applied, replaced or reset while this run was queued. Return the result that a
			// new request for r would get, without changing the state.
			_, err := cur.setNetwork(r, false) // false: do not count r as applied without the hook
			return err
		}
		var membership wire.StartSledBody
		if cur.agent != nil {
			membership = cur.agent.request.Body
		}
		env := []string{"MUSTER_GENERATION=" + generation}
		if err := s.runHook(ctx, "on-network", s.OnNetwork, membership, env, r.Config); err != nil {
			s.rollBack(r.Generation, wire.AsError(err).Message)
			return err
		}
		return s.update(func(cur *state) (*state, error) { return cur.markApplied(r), nil })
	})
}

// runHook executes a shell command line; an empty line succeeds immediately. The command receives
// the sled ID, subnet and rack ID as environment variables. If config is not nil, it is written to
// the command's standard input. name identifies the hook in errors and logs.
func (s *Sled) runHook(ctx context.Context, name, line string, membership wire.StartSledBody, env []string, config *wire.RackNetworkConfig) error {
	if line == "" {
		return nil
	}
	c := hook.Command{
		Line: line, Out: s.Output, Owner: s.hookOwner(),
		Env: append(env, "MUSTER_SLED_ID="+membership.ID, "MUSTER_SUBNET="+membership.Subnet.Net, "MUSTER_RACK_ID="+membership.RackID),
	}
	if config != nil {
		c.Stdin, c.Hide = encodeNetwork(config), secretsOf(config)
	}
	err := hook.Run(ctx, c)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		s.log.Warn("hook command was canceled before it finished", "command", name, "rack", membership.RackID)
	}
	return wire.Errorf(wire.Internal, "the %s command failed: %v", name, err).Because(err)
}

// Backoff limits for retrying a hook that no request is waiting for.
const (
	hookRetryMin = time.Second
	hookRetryMax = 30 * time.Second
)

// rerunOnStart runs the on-start hook again at process startup, if a previous process had started
// the agent. It retries until the hook succeeds, the sled is reset, or ctx is done.
func (s *Sled) rerunOnStart(ctx context.Context) {
	a := s.state.Load().agent
	if a == nil || !a.started || s.OnStart == "" {
		return
	}
	for pause := hookRetryMin; ; pause = min(2*pause, hookRetryMax) {
		err := s.startAgent(ctx, a.request, true)
		if err == nil || ctx.Err() != nil {
			return
		}
		s.log.Warn("the on-start command failed; will retry", "cause", err)
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
		if cur := s.state.Load().agent; cur == nil || cur.request != a.request {
			return // the sled was reset
		}
	}
}
