// Package runner runs agents as local processes. The runner only executes requests and reports what
// it observes; the hive decides when to restart an agent. Start with [Open], then [Runner.Apply]
// and [Runner.Check].
//
// Each agent runs in its own Unix session and does not depend on the hive process. It survives a restart
// of the hive, and the next hive process adopts it. To make that crash-safe, the runner writes a
// state file before it starts a program and before it stops one. It never signals a process
// that it cannot prove to be the agent's.
//
// An agent includes all descendants of its main process, even those that leave its session; see
// [process.Tree].
package runner

import (
	"bytes"
	"cmp"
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

	"muster/edge/hive/internal/assets"
	"muster/edge/hook"
	"muster/edge/internal/process"
	"muster/wire"
)

// Subdirectories of Options.Dir. Each has entries named after agents.
const (
	agentsDir = "agents" // default working directories
	logsDir   = "logs"   // captured output
	stateDir  = "notes"  // state files; see savedState
)

// maxDemoAgents limits the number of placeholder processes in demo mode, so that a demo with
// thousands of agents does not start thousands of processes.
const maxDemoAgents = 64

// Options configures a [Runner].
type Options struct {
	Hive    string // name of the hive
	Dir     string // the hive's store; the caller must hold its lock
	Configs bool   // run the commands in agents' configs; if false, they are ignored
	Demo    bool   // run a placeholder for each agent without a command, and stop all agents on Close
	Log     *slog.Logger

	LastAddress string // the previous hive process's address, assumed for agents whose state file has none
}

// Runner runs the agents of one hive.
type Runner struct {
	Options
	owner      string         // identifies this hive and Dir in the environment of agents and checks
	bootID     string         // the kernel's boot id; pids saved under another id are meaningless
	exits      chan string    // see Exits
	cgroup     process.Cgroup // the cgroup delegated to the hive, or ""
	trees      sync.Map       // shared by all agents' process trees, so that each skips the others' sessions when it scans /proc
	rotateOnce sync.Once      // starts log rotation when the first agent runs

	digests   assets.Digests // shared by all agents' caches
	secretsMu sync.RWMutex   // keeps PruneSecrets from deleting a secret between the read of a log and its redaction

	goBackground   func(func(context.Context)) // runs a task in a goroutine that Close cancels
	stopBackground func()                      // cancels those tasks and waits for them

	mu         sync.Mutex
	agents     map[string]*agent
	demoAgents map[string]bool // agents that count towards maxDemoAgents
	host       string          // the host's address; see SetAddress
	notices    []Notice        // see TakeNotices
}

// agent is the runner's state for one agent.
type agent struct {
	name    string
	output  output
	program atomic.Pointer[program] // the parsed config from the most recent call of Apply
	current atomic.Pointer[run]     // nil if the agent has no processes
	exit    atomic.Pointer[Exit]    // an unexpected exit that has not been collected with TakeExit yet
	failed  atomic.Pointer[failedRun]

	// hash identifies the config of the current run. It is program.hash, the hash of the canonical
	// JSON. For a process adopted from an older release it is program.textHash, the hash of the
	// JSON as written, until Recognize has matched the process to a config.
	hash      atomic.Pointer[string]
	forgotten atomic.Bool // remove the agent from Runner.agents once it has no processes

	opMu             sync.Mutex // held while starting or stopping the agent; guards the following
	isUp             bool       // the most recent call of Apply was for the state up
	installedForRuns string     // the hash of the program whose files PrepareRun has last installed
	saved            savedState // the contents of the agent's state file
}

// run is one execution of an agent, from its start until all of its processes have exited.
type run struct {
	*process.Tree
	startedAt   time.Time
	address     string        // see savedState.Address
	stopping    atomic.Bool   // a stop was requested, so an exit is expected
	configHash  string        // see [wire.LogQuery.ConfigHash]; "" for an adopted process
	exited      atomic.Bool   // the main process exited unexpectedly
	failing     atomic.Bool   // the latest health check did not pass
	exitHandled chan struct{} // closed after the main process has exited and agent.exit is up to date

	cancelCleanup func() // interrupts the stop of the processes that remain after an unexpected exit
}

// Adopted describes an agent that [Open] found, left by an earlier hive process.
type Adopted struct {
	Agent    string
	Revision uint64    // revision of the declaration that was last passed to Apply; 0 if unknown
	Began    time.Time // when its process started; zero if it is not running
	Stopping bool      // a stop was interrupted; call Apply with the state wire.Offline to finish it
}

// Exit describes an unexpected exit of an agent's main process.
type Exit struct {
	Why string        // the exit status and a quote from the output
	Ran time.Duration // how long the process ran
}

// ErrUnsupported is returned by [Open] if the host offers no reliable way to identify processes.
var ErrUnsupported = errors.New("running agents needs Linux, with /proc mounted for the hive's pid namespace")

// Open returns a runner that has adopted the agents left in o.Dir by an earlier hive process. It
// also stops any health-check commands that the earlier process left running.
func Open(o Options) (r *Runner, found []Adopted, err error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if _, usable := process.Self(); err != nil || !usable {
		return nil, nil, ErrUnsupported
	}
	r = &Runner{Options: o, bootID: string(bytes.TrimSpace(boot)), exits: make(chan string), agents: map[string]*agent{}, demoAgents: map[string]bool{}}
	if r.Dir, err = filepath.Abs(r.Dir); err == nil {
		r.Dir, err = filepath.EvalSymlinks(r.Dir)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("resolve the path of the store: %w", err)
	}
	r.owner = hook.Owner("runner", r.Hive, r.Dir)
	if own := process.CgroupOf(os.Getpid()); own.Delegated() { // this process may create child cgroups
		r.cgroup = own
		r.Log.Info("each agent gets a cgroup", "parent", own)
	}
	states, marked, err := r.loadStates()
	if err != nil {
		return nil, nil, fmt.Errorf("find the agents in the store: %w", err)
	}
	var tasks sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	r.goBackground = func(task func(context.Context)) { tasks.Go(func() { task(ctx) }) }
	r.stopBackground = func() { cancel(); tasks.Wait() }
	for _, check := range hook.Orphans(r.owner) {
		tasks.Go(check.Stop)
	}
	for name, saved := range states {
		found = append(found, r.adopt(name, saved, marked[name]))
	}
	return r, found, nil
}

// adopt takes over an agent from its saved state. marked lists the processes whose environment
// identifies them as the agent's.
func (r *Runner) adopt(name string, saved savedState, marked []process.ID) Adopted {
	a := r.agent(name)
	saved.Address = cmp.Or(saved.Address, addressHash(r.LastAddress))
	a.saved, a.output.runStart = saved, saved.LogOffset
	found := Adopted{Agent: name, Revision: saved.Revision, Stopping: !saved.KillAt.IsZero()}
	if saved.Leader.PID != 0 {
		// false means that it is not a child of this process.
		current := &run{Tree: process.NewTree(saved.Leader, false, r.cgroup.FindChild(name, saved.Leader), marked, &r.trees), startedAt: saved.StartedAt}
		current.stopping.Store(found.Stopping)
		if r.supervise(a, current); saved.Leader.Gone() {
			<-current.exitHandled
		} else {
			found.Began = saved.StartedAt
		}
	}
	return found
}

// Close releases the runner. Agents keep running, except in demo mode, where they are stopped.
// Close must not be called concurrently with other methods.
func (r *Runner) Close() {
	if r.Demo {
		var stops sync.WaitGroup
		for _, a := range r.all() {
			stops.Go(func() { r.stopIfCurrent(context.Background(), a, a.current.Load()) })
		}
		stops.Wait()
	}
	r.stopBackground()
	for _, a := range r.all() {
		a.output.detach()
	}
}

// Exits returns a channel that receives the name of each agent whose main process exits
// unexpectedly. Call [Runner.TakeExit] for the details.
func (r *Runner) Exits() <-chan string { return r.exits }

// TakeExit returns and clears the record of an agent's unexpected exit. It returns nil if there was
// none, or if [Runner.Apply] has started or stopped the agent since.
func (r *Runner) TakeExit(name string) *Exit { return r.find(name).exit.Swap(nil) }

// Running reports whether the agent has processes and no unexpected exit is waiting to be collected
// with [Runner.TakeExit].
func (r *Runner) Running(name string) bool {
	a := r.find(name)
	return a.current.Load() != nil && a.exit.Load() == nil
}

// HasCommand reports whether the last call of [Runner.Apply] gave the agent a command to keep running. Health
// checks ([Runner.Check]) apply only to such agents.
func (r *Runner) HasCommand(name string) bool {
	p := r.find(name).program.Load()
	return p != nil && p.Command != nil && p.Schedule == ""
}

// agent returns the named agent, adding it if necessary, and cancels a pending Forget.
func (r *Runner) agent(name string) *agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.agents[name] == nil {
		r.agents[name] = r.newAgent(name)
	}
	r.agents[name].forgotten.Store(false)
	return r.agents[name]
}

// find returns the named agent. If there is none, it returns an empty agent and does not add it to
// r.agents.
func (r *Runner) find(name string) *agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a := r.agents[name]; a != nil {
		return a
	}
	return r.newAgent(name)
}

func (r *Runner) newAgent(name string) *agent {
	return &agent{name: name, output: output{file: filepath.Join(r.Dir, logsDir, name+".log")}}
}

// Assets returns the cache of an agent's files and secrets. [Runner.Apply] starts an agent only if
// the cache holds those of its config.
func (r *Runner) Assets(name string) assets.Cache {
	return assets.CacheOf(r.Dir, name, r.workDir(name), &r.digests)
}

// lock returns the named agent with its opMu held.
func (r *Runner) lock(name string) *agent {
	for {
		a := r.agent(name)
		a.opMu.Lock()
		if r.agent(name) == a {
			return a
		}
		a.opMu.Unlock() // the agent was pruned while waiting for the lock
	}
}

// Forget frees the memory held for an agent as soon as it has no processes. Its files are retained.
// Destroying an agent also forgets it. Forget must not overlap a [Runner.Apply] of the same agent.
func (r *Runner) Forget(name string) {
	a := r.find(name)
	a.forgotten.Store(true)
	r.prune(a)
}

// prune removes the agent from the runner if it has been forgotten and has no processes.
func (r *Runner) prune(a *agent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.agents[a.name] == a && a.forgotten.Load() && a.current.Load() == nil {
		delete(r.agents, a.name)
		delete(r.demoAgents, a.name)
	}
}

func (r *Runner) all() []*agent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.agents))
}

func (r *Runner) workDir(name string) string   { return filepath.Join(r.Dir, agentsDir, name) }
func (r *Runner) stateFile(name string) string { return filepath.Join(r.Dir, stateDir, name+".json") }

// programFor returns the program to run for o. In demo mode, it substitutes the placeholder for a
// missing command, for up to maxDemoAgents agents.
func (r *Runner) programFor(o Request) (program, error) {
	p, err := parse(o.Config)
	if !r.Configs {
		p, err = program{hash: p.hash, textHash: p.textHash}, nil // ignore the config, but keep its hashes
	}
	if !r.Demo || err != nil || p.Command != nil {
		return p, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case o.State == wire.Offline || o.State == wire.Destroyed:
		delete(r.demoAgents, o.Agent)
	case r.demoAgents[o.Agent] || len(r.demoAgents) < maxDemoAgents:
		r.demoAgents[o.Agent] = true
	default:
		return p, nil
	}
	p.Command, p.isDemo = []string{demoAgentName, r.Hive, o.Agent}, true
	p.hash, p.textHash = "demo"+p.hash, "demo"+p.textHash
	return p, nil
}

var errInvalidName = errors.New("the agent's name must match " + wire.NamePattern)
