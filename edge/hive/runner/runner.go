// Package runner runs a hive's agents as processes of this host. It does what it is told and tells what it sees; when to start one
// again is the hive's decision. Begin with [Open].
//
// An agent is a session of its own and needs nothing of the hive: it outlives it, and the next one finds it again. A process is noted
// before its program begins, and a stop before its signal. No signal goes to a process that is not certainly an agent's.
//
// All descendants belong to the agent, even if they leave its session. They are found by cgroup
// where one is delegated to the hive, and by ancestry and inherited marks (descendants.go).
package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/edge/hook"
	"muster/edge/internal/process"
	"muster/wire"
)

// The folders in a store, each with something for each agent.
const (
	agentsDir = "agents"
	logsDir   = "logs"
	notesDir  = "notes"
)

// stopGrace is how long an agent may take to end after SIGTERM.
const stopGrace = 10 * time.Second

// standInsMax is how many stand-ins one hive runs: who tries thousands of agents on a demo wants no thousands of processes.
const standInsMax = 64

// Options are what a runner is made of.
type Options struct {
	Hive    string
	Dir     string // the store; the caller has it locked
	Configs bool   // run what configs say
	Demo    bool   // run a stand-in for each agent that runs nothing else, and stop all at the end
	Log     *slog.Logger
}

// Runner runs the agents of one hive.
type Runner struct {
	Options
	id, boot string // of the store, as in marks; of the host
	grace    time.Duration
	ends     chan string
	cgroup   process.Cgroup // delegated to the hive, or none
	sessions sync.Map       // by pid of their live first process
	trimming sync.Once
	beside   func(func(context.Context)) // runs something until the runner is closed
	close    func()

	mu       sync.Mutex
	agents   map[string]*agent
	standIns map[string]bool
	host     string // see SetAddress
}

// agent is what there is of one agent.
type agent struct {
	name    string
	output  output
	program atomic.Pointer[program] // that it was last brought to a state with
	session atomic.Pointer[session] // nil while nothing runs
	end     atomic.Pointer[End]     // that nobody has asked for yet

	hash      atomic.Pointer[string] // of the session's config; the text hash until an adopted process is recognized
	forgotten atomic.Bool            // leaves Runner.agents once nothing of it runs

	work sync.Mutex // held by who starts, stops or notes
	note note
}

// session is one run.
type session struct {
	*process.Tree
	began    time.Time
	stopping atomic.Bool
	ended    chan struct{}
}

// Found is an agent that an earlier process left.
type Found struct {
	Agent    string
	Revision uint64    // as it was last given to Bring; 0: not known
	Began    time.Time // zero where nothing runs
	Stopping bool      // bring it offline, to end that
}

// End is the end of a first process that nobody stopped.
type End struct {
	Why string // how it ended, and its last line
	Ran time.Duration
}

// ErrUnsupported says.
var ErrUnsupported = errors.New("running agents needs Linux, with the /proc of its own processes")

// Open takes over the agents of a store.
func Open(o Options) (r *Runner, found []Found, err error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if _, usable := process.Self(); err != nil || !usable {
		return nil, nil, ErrUnsupported
	}
	r = &Runner{Options: o, boot: string(bytes.TrimSpace(boot)), grace: stopGrace, ends: make(chan string), agents: map[string]*agent{}, standIns: map[string]bool{}}
	if r.Dir, err = filepath.Abs(r.Dir); err == nil {
		r.Dir, err = filepath.EvalSymlinks(r.Dir)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("find the store: %w", err)
	}
	r.id = hook.Owner("runner", r.Hive, r.Dir)
	if own := process.CgroupOf(os.Getpid()); own.Delegated() {
		r.cgroup = own
		r.Log.Info("each agent gets a cgroup", "parent", own)
	}
	notes, marked, err := r.notes()
	if err != nil {
		return nil, nil, fmt.Errorf("find the agents of the store: %w", err)
	}
	var tasks sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	r.beside = func(task func(context.Context)) { tasks.Go(func() { task(ctx) }) }
	r.close = func() { cancel(); tasks.Wait() }
	for _, check := range hook.Orphans(r.id) {
		tasks.Go(check.End)
	}
	for name, n := range notes {
		found = append(found, r.adopt(name, n, marked[name]))
	}
	return r, found, nil
}

func (r *Runner) adopt(name string, n note, marked []process.ID) Found {
	a := r.agent(name)
	a.note, a.output.from = n, n.Output
	found := Found{Agent: name, Revision: n.Revision, Stopping: !n.KillAt.IsZero()}
	if n.First.PID != 0 {
		s := &session{Tree: process.NewTree(n.First, false, r.cgroup.FindChild(name, n.First), marked, &r.sessions), began: n.Began}
		s.stopping.Store(found.Stopping)
		if r.watch(a, s); n.First.Gone() {
			<-s.ended
		} else {
			found.Began = n.Began
		}
	}
	return found
}

// Close lets go of the agents, which go on; those of a demo are stopped. No other call may be under way.
func (r *Runner) Close() {
	if r.Demo {
		var stops sync.WaitGroup
		for _, a := range r.all() {
			stops.Go(func() { r.clear(context.Background(), a, a.session.Load()) })
		}
		stops.Wait()
	}
	r.close()
	for _, a := range r.all() {
		a.output.detach()
	}
}

// Ends names agents whose first process has ended. [Runner.Ended] tells whether that still matters.
func (r *Runner) Ends() <-chan string { return r.ends }

// Ended tells once how an agent ended, unless it was started or stopped since.
func (r *Runner) Ended(name string) *End { return r.find(name).end.Swap(nil) }

// Runs tells whether there is a process of the agent, as far as was noticed.
func (r *Runner) Runs(name string) bool {
	a := r.find(name)
	return a.session.Load() != nil && a.end.Load() == nil
}

// Looks tells whether the agent has anything to look at.
func (r *Runner) Looks(name string) bool {
	p := r.find(name).program.Load()
	return p != nil && p.Command != nil
}

func (r *Runner) agent(name string) *agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.agents[name] == nil {
		r.agents[name] = &agent{name: name, output: output{file: filepath.Join(r.Dir, logsDir, name+".log")}}
	}
	r.agents[name].forgotten.Store(false)
	return r.agents[name]
}

// find returns the named agent, or an idle placeholder. Unlike agent, it adds no entry.
func (r *Runner) find(name string) *agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a := r.agents[name]; a != nil {
		return a
	}
	return &agent{name: name}
}

// lock returns the named agent with its work mutex held.
func (r *Runner) lock(name string) *agent {
	for {
		a := r.agent(name)
		a.work.Lock()
		if r.agent(name) == a {
			return a
		}
		a.work.Unlock() // it was pruned meanwhile
	}
}

// Forget frees the memory held for an agent as soon as none of its processes run. Its files stay.
// Destroying an agent forgets it too. No [Runner.Bring] of the agent may be under way.
func (r *Runner) Forget(name string) {
	a := r.find(name)
	a.forgotten.Store(true)
	r.prune(a)
}

func (r *Runner) prune(a *agent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.agents[a.name] == a && a.forgotten.Load() && a.session.Load() == nil {
		delete(r.agents, a.name)
		delete(r.standIns, a.name)
	}
}

func (r *Runner) all() []*agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.agents))
}

func (r *Runner) folder(name string) string   { return filepath.Join(r.Dir, agentsDir, name) }
func (r *Runner) noteFile(name string) string { return filepath.Join(r.Dir, notesDir, name+".json") }

// programOf is what is run for an order.
func (r *Runner) programOf(o Order) (program, error) {
	p, err := parse(o.Config)
	if !r.Configs {
		p, err = program{hash: p.hash, textHash: p.textHash}, nil
	}
	if !r.Demo || err != nil || p.Command != nil {
		return p, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case o.State == wire.Offline || o.State == wire.Destroyed:
		delete(r.standIns, o.Agent)
	case r.standIns[o.Agent] || len(r.standIns) < standInsMax:
		r.standIns[o.Agent] = true
	default:
		return p, nil
	}
	p.Command, p.standIn = []string{standInName, r.Hive, o.Agent}, true
	p.hash, p.textHash = "demo"+p.hash, "demo"+p.textHash
	return p, nil
}

var errName = errors.New("the agent's name must match " + wire.NamePattern)
