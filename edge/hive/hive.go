// Package hive implements the hive process. It watches the hive's declaration, reconciles the
// agents with it, and writes the hive's report.
//
// The hive never acts on missing information: while the declaration is absent, unreadable or
// unreachable, agents are left unchanged. A watch can stop without an error, so the hive also
// rereads the declaration periodically and on every reconnect. If applying a change to an agent
// fails, the hive puts the error in its status report and retries with backoff. A change that hangs
// delays other agents, and newer changes of its own agent, only for a limited time. If an agent has
// a health check, the status report includes the result, and the hive reapplies the desired state
// when the check keeps failing.
//
// Start with [Open] and [Hive.Run]. Package plan makes all decisions, without I/O. The event loop in
// loop.go executes them, either with the operator's hooks or with package runner.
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
	"sync/atomic"
	"time"

	"muster/edge/hive/internal/assets"
	"muster/edge/hive/internal/plan"
	"muster/edge/hive/internal/runs"
	"muster/edge/hive/runner"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/runtime/spec"
	"muster/wire"
)

// CheckInterval is the default interval between health checks of an agent (--check-every).
const CheckInterval = 5 * time.Second

var (
	errNoExecutor = errors.New("this hive does not run commands: start it with --run or --on-change")
	errDemoOnly   = errors.New("this demo hive does not run commands: use muster up --run, or muster hive with --run or --on-change")
)

// Config configures a hive.
type Config struct {
	Name     string       // name of the hive, and its key in the buckets
	OnChange string       // shell command that applies an agent's state; if "", changes succeed without effect
	Bus      *runtime.Bus // the NATS connection
	Log      *slog.Logger
	Output   io.Writer // receives the output of OnChange; nil for stderr. If it blocks, commands block too

	Check        string        // shell command that health-checks an agent; "" for none
	LookEvery    time.Duration // interval between health checks (--check-every); 0 for the default, [CheckInterval]
	Store        string        // the hive's data directory; required if Run, Demo or OfflineStart is set
	Run          bool          // run the commands in agents' configs as processes, instead of OnChange and Check
	Demo         bool          // run placeholders for agents without a command (Linux only); stop all agents on Close
	OfflineStart bool          // use the declaration cached in Store if the live one is unavailable at startup
	// IP address or host name at which clients reach the agents; "" for the local address of the
	// NATS connection
	Address string
	Version string         // the program's version, for the hive's reports
	Sled    wire.Baseboard // the sled in the same process, if any; see [wire.Report.Sled]

	clockOffset *atomic.Int64 // nanoseconds added to the system clock; only tests set it
}

// Function describes the keys and subjects that the named hive uses, from which its NATS
// permissions are derived. A hive is no micro service, and has no ops.
func Function(name string) runtime.Function {
	return runtime.Function{
		Name: wire.Hive, Instance: []string{name}, Version: "1.0.0", Description: "a hive: applies its declaration and reports its status",
		Keys: []runtime.Key{
			{Bucket: wire.BucketWanted, Key: name}, // to watch its declaration
			{Bucket: wire.BucketReported, Key: name, Writes: true},
			// to read its previous report and detect another process with its name
			{Bucket: wire.BucketReported, Key: name, Added: true},
		},
		// The hive registers its agents in service discovery, and fetches their files, secrets and addresses.
		Asks: []runtime.Ask{
			{Function: wire.Resolve, Subject: wire.AnnounceSubject(name, "*", "*"), Added: true},
			{Function: wire.Resolve, Subject: wire.Subject(wire.Resolve, "lookup", "*"), Added: true},
			{Function: wire.File, Subject: wire.Subject(wire.File, "fetch", name, "*", "*"), Added: true},
			{Function: wire.Secret, Subject: wire.Subject(wire.Secret, "fetch", name, "*", "*"), Added: true},
		},
		Hears: []spec.Subscription{
			{Subject: wire.HiveLogs(name, "*"), Replies: wire.HiveReply(name, "*")},
			{Subject: wire.HiveRun(name, "*"), Replies: wire.HiveReply(name, "*")},
		},
	}
}

func (c Config) now() time.Time {
	if c.clockOffset == nil {
		return time.Now()
	}
	return time.Now().Add(time.Duration(c.clockOffset.Load()))
}

// Hive is an opened hive. Its fields are accessed only by the goroutine that calls [Hive.Run].
type Hive struct {
	Config
	plan     *plan.Plan
	store    *localStore      // nil without Config.Store
	runner   *runner.Runner   // nil unless the hive runs agents as its own processes
	adopted  []runner.Adopted // agents left by an earlier hive process
	runs     *runs.Runs       // nil without Config.Run
	reports  reportState
	services serviceWatch

	address        string // Config.Address, or else the address learned from NATS or cached in the store
	addressLearned bool   // address was taken from this process's NATS connection
	verifying      bool   // a read of the declaration's past revisions, needed before destroying data, is in progress

	tasks                     sync.WaitGroup
	events                    chan func() // callbacks to run on the goroutine of Run; see post
	checkResults              chan checkResult
	cancelChange, cancelCheck map[string]context.CancelFunc // for work in progress, by agent name
	cancelFetch               map[string]context.CancelFunc
	downloader                *assets.Downloader
	source                    *assets.Source            // fetches agents' files and secrets
	leases                    map[string]*lease.Renewer // renew the agents' service registrations, by agent name
}

// Open creates a hive. If c.Store is set, Open locks that directory. With c.Run or c.Demo, it also
// finds the agents that an earlier hive process left running.
func Open(c Config) (*Hive, error) {
	h := &Hive{
		Config: c, reports: reportState{lastOutcome: storedInFull}, events: make(chan func(), 64), checkResults: make(chan checkResult, plan.MaxConcurrentChecks),
		cancelChange: map[string]context.CancelFunc{}, cancelCheck: map[string]context.CancelFunc{}, leases: map[string]*lease.Renewer{},
		cancelFetch: map[string]context.CancelFunc{}, downloader: assets.NewDownloader(c.Bus),
		services: serviceWatch{nextAt: c.now(), gone: map[string]map[string]goneAddress{}},
	}
	h.source = assets.NewSource(c.Name, c.Bus.Ask, h.downloader)
	host, _ := os.Hostname()
	opts := plan.Options{
		Hive: c.Name, Process: fmt.Sprintf("%s/%d/%.6s", host, os.Getpid(), rand.Text()), StartedAt: c.now(),
		RunsConfigs: c.Run, HasCheckCommand: c.Check != "", CheckInterval: cmp.Or(c.LookEvery, CheckInterval),
	}
	var err error
	if c.Store != "" || c.Run || c.Demo || c.OfflineStart {
		if h.store, err = openStore(c.Store, c.Name, c.Log); err != nil {
			return nil, err
		}
	}
	if c.Run || c.Demo {
		h.runner, h.adopted, err = runner.Open(runner.Options{Hive: c.Name, Dir: c.Store, Configs: c.Run, Demo: c.Demo, Log: c.Log, LastAddress: h.store.Address})
		if err != nil && (c.Run || !errors.Is(err, runner.ErrUnsupported)) {
			return nil, errors.Join(err, h.Close())
		}
	}
	opts.HasRunner = h.runner != nil
	switch {
	case c.Run || c.OnChange != "":
	case c.Demo:
		opts.CannotRun = errDemoOnly
	default:
		opts.CannotRun = errNoExecutor
	}
	h.plan = plan.New(opts)
	if s := h.store; s != nil {
		h.plan.Restore(plan.Saved{Revision: s.Revision, Record: s.Record, StartedOffline: s.StartedOffline, Agents: s.Agents})
		h.address = s.Address
	}
	h.setAddress(cmp.Or(c.Address, h.address))
	return h, nil
}

// Close unlocks the store. Agents keep running, except in demo mode.
func (h *Hive) Close() error {
	h.downloader.Close()
	if h.runner != nil {
		h.runner.Close()
	}
	if h.store == nil {
		return nil
	}
	return h.store.lock.Close()
}

// Run opens a hive, runs it until ctx is done, and closes it. Errors from opening or closing it are
// logged.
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
