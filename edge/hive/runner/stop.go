package runner

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"muster/internal/agentconfig"
)

// stopTimeout returns how long the agent's current run may take to exit. The caller holds a.opMu.
func (a *agent) stopTimeout() time.Duration {
	return cmp.Or(time.Duration(a.saved.StopTimeoutMS)*time.Millisecond, agentconfig.DefaultStopTimeout)
}

// extendStop gives the current run at least the given time to exit, even if its stop has begun. An
// operator who adds or raises stop.timeout means the process that is running. The signal is never
// taken from a later config, because the running version may not handle it. The caller holds a.opMu.
func (r *Runner) extendStop(a *agent, timeout time.Duration) {
	more := timeout - a.stopTimeout()
	if more <= 0 || a.current.Load() == nil {
		return
	}
	if a.saved.StopTimeoutMS = timeout.Milliseconds(); !a.saved.KillAt.IsZero() {
		a.saved.KillAt = a.saved.KillAt.Add(more)
	}
	r.saveState(a, a.saved.Revision)
}

// stopIfCurrent stops a run, unless it has already been stopped or replaced.
func (r *Runner) stopIfCurrent(ctx context.Context, a *agent, current *run) {
	a.opMu.Lock()
	defer a.opMu.Unlock()
	if a.current.Load() != current {
		return
	}
	if err := r.stop(ctx, a); err != nil && ctx.Err() == nil {
		r.Log.Warn("cannot stop the agent's remaining processes", "agent", a.name, "cause", err)
	}
	r.prune(a) // free the agent's entry if Forget was called for it
}

// stop sends the run's stop signal to all of its processes, and SIGKILL after its stop timeout. Once
// the state file records that the signal was sent, an interrupted stop resumes with the original
// deadline and without a second signal. The caller holds a.opMu.
func (r *Runner) stop(ctx context.Context, a *agent) error {
	current := a.current.Load()
	if current == nil {
		return nil
	}
	current.stopping.Store(true)
	signal, timeout := cmp.Or(unix.SignalNum(a.saved.StopSignal), unix.SIGTERM), a.stopTimeout()
	// A saved deadline beyond a full timeout means that the clock was set back.
	if killAt := time.Now().Add(timeout); !a.saved.TermSent || a.saved.KillAt.After(killAt) {
		a.saved.KillAt = killAt
		r.saveState(a, a.saved.Revision)
	}
	if !a.saved.TermSent {
		if _, err := current.Resume(signal); err != nil { // SIGCONT follows, in case the agent is paused
			return err
		}
		a.saved.TermSent = true
		r.saveState(a, a.saved.Revision)
	}
	killed, err := current.WaitOrKill(ctx, a.saved.KillAt)
	if killed {
		r.notify(a.name, fmt.Sprintf("killed with SIGKILL, because it was still running %v after %s; unsaved data is lost, so raise stop.timeout if it needs longer",
			timeout, unix.SignalName(signal)))
	}
	if err != nil {
		return err
	}
	select {
	case <-current.exitHandled:
	case <-ctx.Done():
		return ctx.Err()
	}
	current.Cgroup.Remove()
	a.recordFailure(current)
	a.output.rotate()
	a.output.detach()
	a.saved = savedState{Revision: a.saved.Revision}
	r.saveState(a, a.saved.Revision)
	a.current.Store(nil)
	return nil
}
