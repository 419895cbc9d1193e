package runs

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/edge/hive/internal/assets"
	"muster/edge/hive/internal/lines"
	"muster/edge/internal/process"
	"muster/internal/agentconfig"
	"muster/internal/ctxtime"
	"muster/wire"
)

// This file takes one run from its preparation to its end.

const (
	// idleLimit is how long a run that has not started keeps its files and secrets without being asked for.
	idleLimit  = 20 * time.Second
	retryPause = time.Second
)

var (
	errCancelled = errors.New("the run was cancelled")
	errTooLate   = errors.New("it did not start in time")
)

// worker is the goroutine of a run.
type worker struct {
	ctx       context.Context //nolint:containedctx // requests cancel it
	cancel    context.CancelCauseFunc
	preparing context.Context //nolint:containedctx // ends with ctx, or when the command must no longer start
	abandon   context.CancelCauseFunc
	idle      *time.Timer
	start     func() // closes started
	started   chan struct{}
	done      chan struct{}
}

// work runs task as the worker of r. It needs rs.mu.
func (rs *Runs) work(r *run, task func(*worker)) {
	w := &worker{started: make(chan struct{}), done: make(chan struct{})}
	w.ctx, w.cancel = context.WithCancelCause(rs.ctx)
	w.preparing, w.abandon = context.WithCancelCause(w.ctx)
	w.idle = time.AfterFunc(idleLimit, func() { w.abandon(nil) })
	r.worker, w.start = w, sync.OnceFunc(func() { close(w.started) })
	rs.tasks.Go(func() {
		task(w)
		w.cancel(nil)
		w.idle.Stop()
		rs.update(func() { r.worker = nil })
		close(w.done)
		rs.Ended(r.app)
	})
}

func (rs *Runs) update(change func()) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	change()
}

// execute prepares a run, and starts it when it is asked to.
func (rs *Runs) execute(r *run, w *worker, q wire.RunRequest) {
	ctx, obstacle := w.preparing, r.Reply.Detail
	for ctx.Err() == nil {
		launch, err := rs.prepare(ctx, r, q)
		if err == nil {
			rs.update(func() { r.Reply = wire.RunReply{State: wire.RunPending, Prepared: true} })
			select {
			case <-w.started:
			case <-ctx.Done():
			}
		}
		if err == nil && ctx.Err() == nil {
			if err = rs.spawn(r, launch); err == nil {
				rs.supervise(r, w, true)
			} else {
				rs.end(r, wire.RunReply{State: wire.RunFailed, Detail: cannotStart + err.Error()})
			}
			return
		}
		if ctx.Err() == nil {
			obstacle = strings.ToValidUTF8(err.Error(), "")
		}
		rs.update(func() { r.Reply = wire.RunReply{State: wire.RunPending, Detail: obstacle} })
		ctxtime.Sleep(ctx, retryPause)
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errCancelled):
		rs.end(r, wire.RunReply{State: wire.RunFailed, Cancelled: true})
	case errors.Is(cause, errTooLate):
		rs.end(r, wire.RunReply{State: wire.RunFailed, Detail: strings.TrimSuffix(cause.Error()+": "+obstacle, ": ")})
	default:
		rs.cleanUp(r)
	}
}

func (rs *Runs) prepare(ctx context.Context, r *run, q wire.RunRequest) (Launch, error) {
	isRunning := func(other *run) bool { return other.Reply.State == wire.RunRunning }
	// The app's record allows no such overlap, but may have been restored, or have given the other run up.
	if r.Kind != wire.RunCommand && rs.hasOther(r.app, r, func(other *run) bool { return other.Kind == r.Kind && isRunning(other) }) {
		return Launch{}, errors.New("an earlier run is still running on this hive")
	} else if err := r.save(r.state); err != nil {
		return Launch{}, err
	}
	return rs.Prepare(ctx, r.app, q, r.cache, rs.hasOther(r.app, r, func(other *run) bool {
		return other.Kind != wire.RunRelease && (other.Reply.Prepared || isRunning(other))
	}))
}

// spawn starts the command. If it fails, the command has not run.
func (rs *Runs) spawn(r *run, l Launch) error {
	out, err1 := os.OpenFile(r.path(outputFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	exit, err2 := os.OpenFile(r.path(exitFile), os.O_CREATE|os.O_WRONLY, 0o600)
	defer out.Close()                          //nolint:errcheck // the waiter has its own copy
	defer exit.Close()                         //nolint:errcheck // likewise
	_, err3 := exit.WriteAt([]byte("    "), 0) // the exit code then needs no space on a full disk
	if err := cmp.Or(err1, err2, err3); err != nil {
		return err
	}
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: []string{waiterName}, Env: []string{"GOMAXPROCS=1"}, Stdout: out, Stderr: out,
		ExtraFiles: []*os.File{exit}, SysProcAttr: process.NewSession(false),
	}
	gate, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	s := r.state
	waiter, err := process.ReadStat(cmd.Process.Pid)
	if err == nil {
		waiter.SetTag()
		s.Reply, s.BootID, s.Leader, s.StopSignal, s.StopTimeoutMS = wire.RunReply{State: wire.RunRunning}, rs.bootID, waiter.ID, l.Stop.Signal, l.Stop.Timeout.Milliseconds()
		err = r.save(s)
	}
	if err == nil {
		err = gob.NewEncoder(gate).Encode(l)
	}
	if _ = gate.Close(); err != nil { // the waiter then exits
		_ = cmd.Wait()
		return err
	}
	rs.Log.Info("run started", "app", r.app, "run", r.ID, "kind", r.Kind, "pid", s.Leader.PID)
	rs.update(func() { r.state = s })
	_ = cmd.Process.Release() // supervise reaps it
	return nil
}

// supervise waits until the command has exited or is cancelled, and then stops all its processes.
func (rs *Runs) supervise(r *run, w *worker, isChild bool) {
	cancelled := false
	if r.BootID == rs.bootID {
		tree, exited := process.NewTree(r.Leader, isChild, "", nil, &rs.trees), make(chan struct{})
		go func() { defer close(exited); tree.WaitLeader(rs.ctx) }()
		rs.tasks.Go(func() { r.limitOutput(exited) })
		select {
		case <-exited:
		case <-w.ctx.Done():
			cancelled = true
		}
		if rs.ctx.Err() != nil {
			return
		}
		_, _ = tree.Resume(cmp.Or(unix.SignalNum(r.StopSignal), unix.SIGTERM)) // SIGKILL follows a failure
		timeout := cmp.Or(time.Duration(r.StopTimeoutMS)*time.Millisecond, agentconfig.DefaultStopTimeout)
		if _, err := tree.WaitOrKill(rs.ctx, time.Now().Add(timeout)); rs.ctx.Err() != nil {
			return
		} else if err != nil {
			rs.Log.Warn("cannot stop the run's remaining processes", "app", r.app, "run", r.ID, "cause", err)
		}
	}
	text, _ := os.ReadFile(r.path(exitFile)) // the outcome is then unknown
	code, err := strconv.Atoi(strings.TrimSpace(string(text)))
	switch {
	case strings.HasPrefix(string(text), cannotStart):
		rs.end(r, wire.RunReply{State: wire.RunFailed, Detail: lines.One(r.cache.Redact(text))})
	case cancelled && err != nil:
		rs.end(r, wire.RunReply{State: wire.RunFailed, ExitCode: new(128 + int(unix.SIGKILL)), Cancelled: true})
	case cancelled: // a command that exits with 0 on a signal has not done its work
		rs.end(r, wire.RunReply{State: wire.RunFailed, ExitCode: &code, Cancelled: true})
	case err != nil:
		rs.end(r, wire.RunReply{State: wire.RunUnknown, Detail: "it ended without an exit code, because it was killed or its host restarted"})
	case code != 0:
		rs.end(r, wire.RunReply{State: wire.RunFailed, ExitCode: &code, Detail: strings.TrimSuffix(fmt.Sprintf("exit status %d: %s", code, r.summary()), ": ")})
	default:
		rs.end(r, wire.RunReply{State: wire.RunSucceeded, ExitCode: &code})
	}
}

// end records a run's outcome.
func (rs *Runs) end(r *run, outcome wire.RunReply) {
	rs.Log.Info("run ended", "app", r.app, "run", r.ID, "state", outcome.State)
	s := r.state
	s.Reply = outcome
	if err := r.save(s); err != nil { // the next hive process finds the exit code
		rs.Log.Warn("cannot record the end of a run", "app", r.app, "run", r.ID, "cause", err)
	}
	rs.cleanUp(r)
	rs.update(func() { r.state = s })
}

// cleanUp deletes the files and secrets of a run that has no processes.
func (rs *Runs) cleanUp(r *run) {
	r.secrets.Lock()
	defer r.secrets.Unlock()
	err := assets.RemoveAll(r.path(workDir))
	if r.cache.Exists() {
		if r.maskOutput() != nil { // the secrets must go in any case
			err = errors.Join(err, os.Remove(r.path(outputFile)))
		}
		err = errors.Join(err, r.cache.Remove())
	}
	if err != nil {
		rs.Log.Warn("cannot delete the files of a run", "app", r.app, "run", r.ID, "cause", err)
	}
}
