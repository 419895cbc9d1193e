package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"muster/edge/internal/process"
	"muster/wire"
)

// Order says what an agent is to be.
type Order struct {
	Agent    string
	State    wire.State
	Config   string // "" for none
	Revision uint64 // is noted for the next process
	Unwell   bool   // looking found it wrong: a process that runs is no good, unless it is only frozen
}

// Bring brings an agent to a state; what is so already stays. When ctx ends during a stop, the next call goes on with that, in any process.
// A config that cannot be read starts and replaces nothing, and hinders no stop.
func (r *Runner) Bring(ctx context.Context, o Order) error {
	if !wire.ValidName(o.Agent) { // written by hand, and about to be a file's
		return errName
	}
	a := r.lock(o.Agent)
	defer a.work.Unlock()
	p, unreadable := r.programOf(o)
	if unreadable != nil && o.State == wire.Up {
		return unreadable
	}
	a.program.Store(&p)
	if s := a.session.Load(); s != nil && !s.stopping.Load() && !s.Leader.Gone() {
		same := unreadable == nil && r.recognize(a, p)
		switch {
		case o.State == wire.Paused && (p.Command != nil || unreadable != nil):
			r.renote(a, o.Revision)
			return s.Freeze(ctx)
		case o.State == wire.Up && same:
			r.renote(a, o.Revision)
			if woken, err := s.Resume(); err != nil || woken || !o.Unwell {
				return err
			}
		}
	}
	if err := r.stop(ctx, a); err != nil {
		return err
	}
	a.end.Store(nil)
	switch {
	case o.State == wire.Destroyed:
		return r.remove(a)
	case o.State == wire.Up && p.Command != nil:
		if err := r.start(a, p, o.Revision); err != nil {
			return fmt.Errorf("cannot start: %w", err)
		}
	}
	return nil
}

// renote writes the note of what goes on whether it can be written or not.
func (r *Runner) renote(a *agent, revision uint64) {
	a.note.Revision = revision
	if err := a.note.write(r.noteFile(a.name)); err != nil {
		r.Log.Warn("cannot write the note of an agent", "agent", a.name, "cause", err)
	}
}

// place is where an agent's commands run, and with which environment.
func (r *Runner) place(name string, p program) (dir string, env []string) {
	dir = cmp.Or(p.Dir, r.folder(name))
	added := []string{"PWD=" + dir, "MUSTER_HIVE=" + r.Hive, "MUSTER_AGENT=" + name}
	if host := r.address(); host != "" {
		added = append(added, addressName+"="+host)
	}
	return dir, p.environment(os.Environ(), added...)
}

func (r *Runner) start(a *agent, p program, revision uint64) error {
	if err := os.MkdirAll(r.folder(a.name), 0o700); err != nil {
		return err
	}
	out, from, err := a.output.open()
	if err != nil {
		return err
	}
	defer out.Close() //nolint:errcheck // the agent has its own
	var group process.Cgroup
	err = spawn(out, p.standIn, func(first process.ID) (_ launch, err error) {
		if group, err = r.cgroup.CreateChild(a.name, first); err != nil {
			r.Log.Warn("cannot create a cgroup; tracking the agent by ancestry and mark", "agent", a.name, "cause", err)
		}
		dir, env := r.place(a.name, p)
		env = append(env, process.AgentMarkVar+"="+process.Mark{Owner: r.id, Detail: [2]string{a.name, p.hash}, Leader: first}.String())
		l := launch{Program: p.Command[0], Args: p.Command, Dir: dir, Env: []byte(strings.Join(env, "\x00"))}
		if p.standIn {
			l.Program = self
		}
		a.note = note{Revision: revision, Boot: r.boot, First: first, Program: p.textHash, Value: p.hash, Began: time.Now(), Output: from}
		return l, a.note.write(r.noteFile(a.name))
	})
	if err != nil {
		group.Remove()
		return err
	}
	r.Log.Info("agent started", "agent", a.name, "pid", a.note.First.PID)
	r.watch(a, &session{Tree: process.NewTree(a.note.First, true, group, nil, &r.sessions), began: a.note.Began})
	return nil
}

// watch makes a session the agent's. When it ends by itself that is told, and what it left is stopped.
func (r *Runner) watch(a *agent, s *session) {
	s.ended = make(chan struct{})
	a.output.attach(s.Leader)
	a.hash.Store(new(cmp.Or(a.note.Value, a.note.Program)))
	a.session.Store(s)
	r.trimming.Do(func() { r.beside(r.trimLogs) })
	r.beside(func(ctx context.Context) {
		why := s.WaitLeader(ctx)
		if why == "" || s.stopping.Load() {
			close(s.ended)
			return
		}
		if line := a.output.last(s.began); line != "" {
			why += ": " + line
		}
		a.end.Store(&End{Why: why, Ran: time.Since(s.began)})
		close(s.ended)
		r.beside(func(ctx context.Context) { r.clear(ctx, a, s) })
		select {
		case r.ends <- a.name:
		case <-ctx.Done():
		}
	})
}

// clear stops a session, unless somebody has.
func (r *Runner) clear(ctx context.Context, a *agent, s *session) {
	a.work.Lock()
	defer a.work.Unlock()
	if a.session.Load() != s {
		return
	}
	if err := r.stop(ctx, a); err != nil && ctx.Err() == nil {
		r.Log.Warn("cannot stop what is left of an agent", "agent", a.name, "cause", err)
	}
	r.prune(a)
}

// stop ends all that runs of an agent, or goes on with that.
func (r *Runner) stop(ctx context.Context, a *agent) error {
	s := a.session.Load()
	if s == nil {
		return nil
	}
	s.stopping.Store(true)
	if limit := time.Now().Add(r.grace); !a.note.Told || a.note.KillAt.After(limit) { // the clock may have been set back
		a.note.KillAt = limit
		r.renote(a, a.note.Revision)
	}
	if !a.note.Told {
		if _, err := s.Resume(syscall.SIGTERM); err != nil {
			return err
		}
		a.note.Told = true
		r.renote(a, a.note.Revision)
	}
	if err := s.WaitOrKill(ctx, a.note.KillAt); err != nil {
		return err
	}
	select {
	case <-s.ended:
	case <-ctx.Done():
		return ctx.Err()
	}
	s.Cgroup.Remove()
	a.output.trim()
	a.output.detach()
	a.note = note{Revision: a.note.Revision}
	r.renote(a, a.note.Revision)
	a.session.Store(nil)
	return nil
}

// remove removes an agent's files, the note last: it says whose they are.
func (r *Runner) remove(a *agent) error {
	folder := r.folder(a.name)
	err := os.RemoveAll(folder)
	if errors.Is(err, fs.ErrPermission) { // it has made folders that cannot be written, as caches do
		_ = filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				_ = os.Chmod(path, 0o700)
			}
			return nil
		})
		err = os.RemoveAll(folder)
	}
	if err = errors.Join(err, a.output.remove()); err != nil {
		return err
	}
	a.note = note{}
	defer r.Forget(a.name)
	return os.RemoveAll(r.noteFile(a.name))
}
