package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"muster/edge/hive/internal/assets"
	"muster/edge/hive/internal/lines"
	"muster/edge/internal/process"
	"muster/wire"
)

// Request tells [Runner.Apply] which state to put an agent into.
type Request struct {
	Agent    string
	State    wire.State
	Config   string // the agent's JSON config; "" for none
	Revision uint64 // revision of the declaration; saved for a restarted hive (Adopted.Revision)
	Unwell   bool   // health checks failed: restart the process, unless it is frozen, in which case only resume it
}

// Apply reconciles an agent with the desired state: it starts, pauses, resumes, restarts, stops or
// destroys the agent as needed. It is idempotent unless o.Unwell is set. If ctx is done during a
// stop, the next call continues that stop, even after a restart of the hive. An invalid config
// never starts or replaces a process, and never prevents a stop.
func (r *Runner) Apply(ctx context.Context, o Request) error {
	if !wire.ValidName(o.Agent) { // the name becomes part of file paths
		return errInvalidName
	}
	if current := r.find(o.Agent).current.Load(); current != nil && current.exited.Load() {
		current.cancelCleanup() // it may hold the lock for the whole stop timeout; this call takes over
	}
	a := r.lock(o.Agent)
	defer a.opMu.Unlock()
	p, configErr := r.programFor(o)
	if configErr != nil && o.State == wire.Up {
		return configErr
	}
	a.program.Store(&p)
	a.isUp = o.State == wire.Up
	if current := a.current.Load(); current != nil && !current.stopping.Load() && !current.Leader.Gone() {
		sameConfig := configErr == nil && r.recognize(a, p) // the running process was started from config p
		switch {
		case o.State == wire.Paused && (p.Command != nil || configErr != nil):
			r.saveState(a, o.Revision)
			return current.Freeze(ctx)
		case o.State == wire.Up && sameConfig && !r.addressChanged(a, p):
			r.saveState(a, o.Revision)
			if wasFrozen, err := current.Resume(); err != nil || wasFrozen || !o.Unwell {
				return err
			}
		}
	}
	r.extendStop(a, p.Stop.Timeout)
	if err := r.stop(ctx, a); err != nil {
		return err
	}
	a.exit.Store(nil) // discard any unexpected exit of the previous run
	switch {
	case o.State == wire.Destroyed:
		return r.destroy(a)
	case o.State == wire.Up && p.Schedule != "": // its app starts each run
		return os.MkdirAll(r.workDir(a.name), 0o700)
	case o.State == wire.Up && p.Command != nil:
		if err := r.start(a, p, o.Revision); err != nil {
			return fmt.Errorf("cannot start: %w", err)
		}
	}
	return nil
}

// saveState writes the agent's state file with the given revision. A failure is only logged,
// because a full disk must not prevent pausing or stopping an agent.
func (r *Runner) saveState(a *agent, revision uint64) {
	a.saved.Revision = revision
	if err := a.saved.write(r.stateFile(a.name)); err != nil {
		r.Log.Warn("cannot write the agent's state file", "agent", a.name, "cause", err)
	}
}

// start starts a new run of the agent. spawn creates the process, but lets it execute the program
// only after the callback has written the state file, so that a later hive process can find every
// running agent.
func (r *Runner) start(a *agent, p program, revision uint64) error {
	address := addressHash(r.address()) // first, so that a concurrent change of the address is noticed
	r.Assets(a.name).HoldAddresses(p.Spec)
	dir, env, err := r.install(a.name, p.Spec, r.Assets(a.name), r.Assets(a.name).Env)
	if err != nil {
		return err
	}
	out, logOffset, err := a.output.open()
	if err != nil {
		return err
	}
	defer out.Close() //nolint:errcheck // the agent has its own copy
	var cgroup process.Cgroup
	dieWithParent := p.isDemo // demo mode runs this executable as a placeholder, which must not outlive the hive
	err = spawn(out, dieWithParent, func(leader process.ID) (_ launchSpec, err error) {
		if cgroup, err = r.cgroup.CreateChild(a.name, leader); err != nil {
			r.Log.Warn("cannot create a cgroup; tracking the agent by ancestry and mark", "agent", a.name, "cause", err)
		}
		// The mark is an environment variable that descendants inherit. It identifies the agent's
		// processes even if they leave its session or the state file is lost.
		env = append(env, process.AgentMarkVar+"="+process.Mark{Owner: r.owner, Detail: [2]string{a.name, p.hash}, Leader: leader}.String())
		spec := launchSpec{Program: p.Command[0], Args: p.Command, Dir: dir, Env: []byte(strings.Join(env, "\x00"))}
		if p.isDemo {
			spec.Program = selfExe
		}
		a.saved = savedState{Revision: revision, BootID: r.bootID, Leader: leader, TextHash: p.textHash, Hash: p.hash, StartedAt: time.Now(), LogOffset: logOffset, Address: address}
		a.saved.StopSignal, a.saved.StopTimeoutMS = p.Stop.Signal, p.Stop.Timeout.Milliseconds()
		return spec, a.saved.write(r.stateFile(a.name))
	})
	if err != nil {
		cgroup.Remove()
		if !p.isDemo && !errors.Is(err, os.ErrDeadlineExceeded) { // the lookup explains more than an errno does
			err = cmp.Or(r.findProgram(a.name, p.Spec, p.Spec), err)
		}
		return err
	}
	r.Log.Info("agent started", "agent", a.name, "pid", a.saved.Leader.PID)
	const isChild = true // this process started the leader
	r.supervise(a, &run{Tree: process.NewTree(a.saved.Leader, isChild, cgroup, nil, &r.trees), startedAt: a.saved.StartedAt, configHash: p.configHash})
	return nil
}

// supervise sets the agent's current run and waits in the background for its main process to exit.
// An unexpected exit is recorded and sent on r.exits, and any remaining processes are stopped.
func (r *Runner) supervise(a *agent, current *run) {
	current.exitHandled, current.address = make(chan struct{}), a.saved.Address
	a.output.attach(current.Leader) // hold the log open, in case it is deleted or renamed
	// The hash identifies the run's config. A state file from an older release has only TextHash.
	a.hash.Store(new(cmp.Or(a.saved.Hash, a.saved.TextHash)))
	cleanup, cancel := context.WithCancel(context.Background())
	current.cancelCleanup = cancel
	a.current.Store(current)
	r.rotateOnce.Do(func() { r.goBackground(r.rotateLogs) })
	r.goBackground(func(ctx context.Context) {
		reason := current.WaitLeader(ctx)
		if reason == "" || current.stopping.Load() { // the runner is closing, or the exit was requested
			close(current.exitHandled)
			return
		}
		output, ran := a.output.runTail(current.startedAt), time.Since(current.startedAt)
		failedToStart := ran < shortRun && len(output) < maxTailBytes && process.Failed(reason)
		if quote := lines.Quote(r.Assets(a.name).Redact(output), failedToStart); quote != "" {
			reason += ": " + quote
		}
		current.exited.Store(true)
		a.exit.Store(&Exit{Why: reason, Ran: ran})
		close(current.exitHandled)
		r.goBackground(func(ctx context.Context) {
			defer context.AfterFunc(ctx, cancel)()
			r.stopIfCurrent(cleanup, a, current)
		})
		select {
		case r.exits <- a.name:
		case <-ctx.Done():
		}
	})
}

// destroy deletes an agent's working directory, logs, cached files and state file. The state file goes last:
// after a crash, its revision shows that any remaining files belong to this agent, and not to a
// later agent of the same name.
func (r *Runner) destroy(a *agent) error {
	if err := errors.Join(assets.RemoveAll(r.workDir(a.name)), a.output.remove(), r.Assets(a.name).Remove()); err != nil {
		return err
	}
	a.saved = savedState{}
	defer r.Forget(a.name)
	return os.RemoveAll(r.stateFile(a.name))
}
