// Package hive is what runs on a hive, a host of agents: it follows the hive's declaration, carries out what changed, and
// reports.
//
// It never acts on silence. When the declaration is missing, unreadable or out of sight, everything stays as it is. A
// dead watch is noticed: the declaration is read again at every reconnect and on a slow poll. A change that fails is
// tried again with growing pauses, and said in the report. One that hangs holds up no other agent, and its own only for a
// while. Where somebody looks, it reports what was seen, and brings an agent that is found wrong to its state again.
//
// The decisions are the plan's, which does nothing itself: plan.go changes agents, look.go looks at them, told.go reports them. loop.go
// does what the plan says, with the operator's commands or with package runner. admission.go decides
// which config is in force, backend.go registers and drains, and former.go guards agents' data.
package hive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"muster/edge/hive/runner"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/wire"
)

// Config is what a hive is made of.
type Config struct {
	Name     string // of the hive
	OnChange string // shell command for a changed agent; "" reports agents without a command as being in their states
	Bus      *runtime.Bus
	Log      *slog.Logger
	Output   io.Writer // takes what commands print; nil for standard error. While it takes nothing, no command ends

	Check        string        // shell command that tells whether an agent is in its state; "" for none
	LookEvery    time.Duration // 0 for [LookEvery]
	Store        string        // the hive's own folder, which the three below need; "" for none
	Run          bool          // agents are the processes that their configs name, and there are no commands
	Demo         bool          // agents that run nothing else are stand-ins, where the host can run any, and all end with the hive
	OfflineStart bool          // carry out the declaration that was kept when none is seen at the start
	Address      string        // IP address or host name at which others reach the agents; "" for the local address towards NATS

	ahead func() time.Duration // of the machine's clock; nil for not at all
}

// Function is a hive's process as a function that answers nothing: it tells which keys it touches.
func Function(name string) runtime.Function {
	return runtime.Function{
		Name: wire.Hive, Instance: []string{name}, Version: "1.0.0", Description: "a hive: follows its declaration, and reports",
		Keys: []runtime.Key{
			{Bucket: wire.BucketWanted, Key: name},
			{Bucket: wire.BucketReported, Key: name, Writes: true},
			{Bucket: wire.BucketReported, Key: name, Added: true}, // what its last process had here, and what a twin says
		},
		Asks: []runtime.Ask{{Function: wire.Resolve, Subject: wire.AnnounceSubject(name, "*", "*"), Added: true}},
	}
}

func (c Config) now() time.Time {
	if c.ahead == nil {
		return time.Now()
	}
	return time.Now().Add(c.ahead())
}

// Hive is a hive that has its store. All of it belongs to the goroutine of [Hive.Run].
type Hive struct {
	Config
	plan    *plan
	folder  *folder        // nil without a store
	runner  *runner.Runner // nil where commands do the work
	found   []runner.Found
	twin    twin
	reports reporting

	address        string // Config.Address, or else the learned or cached one
	addressLearned bool
	verifying      bool // a history lookup is under way

	tasks        sync.WaitGroup
	events       chan func()
	answers      chan answer
	stops, looks map[string]context.CancelFunc // of what is under way, by agent
	leases       map[string]*lease.Keeper
}

// Open locks the hive's store and finds the agents that run from it.
func Open(c Config) (*Hive, error) {
	h := &Hive{
		Config: c, plan: newPlan(), reports: reporting{last: heard}, events: make(chan func(), 64), answers: make(chan answer, looksAtOnce),
		stops: map[string]context.CancelFunc{}, looks: map[string]context.CancelFunc{}, leases: map[string]*lease.Keeper{},
	}
	host, _ := os.Hostname()
	h.twin = twin{own: fmt.Sprintf("%s/%d/%.6s", host, os.Getpid(), rand.Text()), began: c.now()}
	var err error
	if c.Store != "" || c.Run || c.Demo || c.OfflineStart {
		if h.folder, err = openFolder(c.Store, c.Name, c.Log); err != nil {
			return nil, err
		}
	}
	if c.Run || c.Demo {
		h.runner, h.found, err = runner.Open(runner.Options{Hive: c.Name, Dir: c.Store, Configs: c.Run, Demo: c.Demo, Log: c.Log})
		if err != nil && (c.Run || !errors.Is(err, runner.ErrUnsupported)) {
			return nil, errors.Join(err, h.Close())
		}
	}
	h.plan.runner, h.plan.checks, h.plan.every = h.runner != nil, c.Check != "", cmp.Or(c.LookEvery, LookEvery)
	h.plan.backends, h.plan.verifies = c.Run, true
	switch {
	case c.Run || c.OnChange != "":
	case c.Demo:
		h.plan.cannotRun = errDemoOnly
	default:
		h.plan.cannotRun = errNoExecutor
	}
	if h.folder != nil {
		h.plan.restore(h.folder.kept)
		h.address = h.folder.Address
	}
	h.setAddress(cmp.Or(c.Address, h.address))
	return h, nil
}

// Close gives the store to the next process. Agents go on, but for those of a demo.
func (h *Hive) Close() error {
	if h.runner != nil {
		h.runner.Close()
	}
	if h.folder == nil {
		return nil
	}
	return h.folder.lock.Close()
}

// Run opens a hive, runs it until ctx ends, and closes it. What is wrong with its store is only logged.
func Run(ctx context.Context, c Config) {
	h, err := Open(c)
	if err == nil {
		h.Run(ctx)
		err = h.Close()
	}
	if err != nil {
		c.Log.Error("the hive cannot use its store", "cause", err)
	}
}
