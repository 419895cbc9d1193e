// Package runs executes the runs of apps on a hive: release commands, scheduled commands and those of
// `muster app run`. The app function decides what runs where, and polls [Runs.Handle]. Start with [Open].
//
// The command of an ID starts at most once: it is let go only after its process is recorded on disk, and
// a request to start an ID that the disk lacks is answered as unknown. Like an agent, a run survives the
// hive's process. See waiter.go.
package runs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"

	"muster/edge/hive/internal/assets"
	"muster/edge/internal/process"
	"muster/internal/agentconfig"
	"muster/runtime/disk"
	"muster/wire"
)

// Launch is all that is needed to start a command.
type Launch struct {
	Command, Env []string
	Dir          string
	Stop         agentconfig.Stop
}

// Options configures [Runs].
type Options struct {
	Dir string // has a directory for each app, with one for each of its runs
	Log *slog.Logger
	// Prepare gets what a run needs, or says why it cannot yet. It leaves the run's secrets in cache, which is
	// the run's own. isInUse is true if another run is using the agent's directory.
	Prepare func(ctx context.Context, app string, r wire.RunRequest, cache assets.Cache, isInUse bool) (Launch, error)
	// Ended is called when a run no longer uses the agent's directory.
	Ended func(app string)
}

// Runs holds the runs of one hive.
type Runs struct {
	Options
	bootID  string
	trees   sync.Map
	digests assets.Digests
	ctx     context.Context //nolint:containedctx // ends the goroutines of all runs
	close   context.CancelFunc
	tasks   sync.WaitGroup

	mu    sync.Mutex
	byApp map[string][]*run // oldest first
}

type run struct {
	app, dir string
	cache    assets.Cache
	secrets  sync.RWMutex // keeps the secrets from being deleted between the read of output and its redaction

	// Runs.mu guards the following.
	state
	worker *worker // nil while nothing prepares or supervises it
}

// state is the file state.json in a run's directory.
type state struct {
	ID      string        `json:"id"`
	Kind    string        `json:"kind"`
	Created time.Time     `json:"created"`
	Reply   wire.RunReply `json:"reply"`

	BootID        string     `json:"boot,omitzero"`
	Leader        process.ID `json:"leader,omitzero"` // the waiter
	StopSignal    string     `json:"stop_signal,omitzero"`
	StopTimeoutMS int64      `json:"stop_timeout_ms,omitzero"`
}

// Names in a run's directory.
const stateFile, outputFile, exitFile, workDir = "state.json", "output", "exit", "work"

// A hive keeps the newest of an app's runs that fit both limits.
const (
	keptRuns  = 40
	keptBytes = 4 * maxOutput
)

// Open loads the runs of an earlier hive process, and supervises those that had not ended.
func Open(o Options) *Runs {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // the runner has checked it
	rs := &Runs{Options: o, bootID: string(boot), byApp: map[string][]*run{}}
	rs.ctx, rs.close = context.WithCancel(context.Background())
	rs.mu.Lock()
	defer rs.mu.Unlock()
	apps, _ := os.ReadDir(o.Dir) // most hives have none
	for _, app := range apps {
		ids, _ := os.ReadDir(filepath.Join(o.Dir, app.Name()))
		for _, id := range ids {
			r := rs.add(app.Name(), state{ID: id.Name()})
			if text, err := os.ReadFile(r.path(stateFile)); err != nil || json.Unmarshal(text, &r.state) != nil {
				r.state = state{ID: id.Name(), Reply: wire.RunReply{State: wire.RunUnknown, Detail: "the hive's record of it is damaged"}}
			}
			if r.Reply.Prepared = false; r.Reply.State == wire.RunRunning {
				rs.work(r, func(w *worker) { rs.supervise(r, w, false) })
			} else {
				rs.cleanUp(r)
			}
		}
		slices.SortFunc(rs.byApp[app.Name()], func(a, b *run) int { return a.Created.Compare(b.Created) })
	}
	return rs
}

// Close stops supervising. The commands keep running, unless stop is true.
func (rs *Runs) Close(stop bool) {
	if stop {
		_ = rs.stop(rs.ctx, func(string) bool { return true }) // rs.ctx has not ended
	}
	rs.close()
	rs.tasks.Wait()
}

func (r *run) path(name string) string { return filepath.Join(r.dir, name) }

func (r *run) save(s state) error {
	text, err := json.Marshal(s)
	if err == nil {
		err = os.MkdirAll(r.dir, 0o700)
	}
	if err == nil {
		err = disk.Replace(r.path(stateFile), text)
	}
	if err != nil {
		return fmt.Errorf("the hive cannot record the run: %w", err)
	}
	return nil
}

// add and find need rs.mu.
func (rs *Runs) add(app string, s state) *run {
	r := &run{app: app, dir: filepath.Join(rs.Dir, app, s.ID), state: s}
	r.cache = assets.CacheOf(r.dir, app, r.path(workDir), &rs.digests)
	rs.byApp[app] = append(rs.byApp[app], r)
	return r
}

func (rs *Runs) find(app, id string) *run {
	if i := slices.IndexFunc(rs.byApp[app], func(r *run) bool { return r.ID == id }); i >= 0 {
		return rs.byApp[app][i]
	}
	return nil
}

// Handle advances a run, and returns its state. It waits for neither a download nor the command.
func (rs *Runs) Handle(app string, q wire.RunRequest) (wire.RunReply, error) {
	if err := errors.Join(wire.CheckName("app", app), wire.CheckName("id", q.ID)); err != nil {
		return wire.RunReply{}, err
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.find(app, q.ID)
	if r == nil && q.Step != wire.RunStepPrepare {
		return wire.RunReply{State: wire.RunUnknown, Detail: "the hive has no record of it; its store may have been replaced"}, nil
	} else if r == nil {
		rs.prune(app)
		r = rs.add(app, state{ID: q.ID, Kind: q.Kind, Created: time.Now(), Reply: wire.RunReply{State: wire.RunPending}})
	}
	if r.worker == nil && r.Reply.State == wire.RunPending {
		rs.work(r, func(w *worker) { rs.execute(r, w, q) })
	}
	if w := r.worker; w != nil {
		w.idle.Reset(idleLimit)
		switch q.Step {
		case wire.RunStepStart:
			w.start()
		case wire.RunStepWatch:
			w.abandon(errTooLate)
		case wire.RunStepCancel:
			w.cancel(errCancelled)
		}
	}
	return r.Reply, nil
}

// prune deletes an app's oldest runs that have ended. It needs rs.mu.
func (rs *Runs) prune(app string) {
	var size int64
	all := rs.byApp[app]
	for i, r := range slices.Backward(all) {
		if info, err := os.Stat(r.path(outputFile)); err == nil {
			size += min(info.Size(), maxOutput)
		}
		if r.worker == nil && (len(rs.byApp[app])-i >= keptRuns || size > keptBytes) && assets.RemoveAll(r.dir) == nil {
			all = slices.Delete(slices.Clone(all), i, i+1)
		}
	}
	rs.byApp[app] = all
}

// UsesAgentDir reports whether a run is using the files of the app's agent.
func (rs *Runs) UsesAgentDir(app string) bool {
	return rs.hasOther(app, nil, func(r *run) bool { return r.Kind != wire.RunRelease })
}

// hasOther reports whether an active run of the app, other than self, matches.
func (rs *Runs) hasOther(app string, self *run, matches func(*run) bool) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return slices.ContainsFunc(rs.byApp[app], func(r *run) bool { return r != self && r.worker != nil && matches(r) })
}

// stop cancels the runs of the matching apps, and waits for them.
func (rs *Runs) stop(ctx context.Context, matches func(app string) bool) error {
	var workers []*worker
	rs.mu.Lock()
	for app, all := range rs.byApp {
		for _, r := range all {
			if r.worker != nil && matches(app) {
				r.worker.cancel(errCancelled)
				workers = append(workers, r.worker)
			}
		}
	}
	rs.mu.Unlock()
	for _, w := range workers {
		select {
		case <-w.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Destroy stops an app's runs, and deletes them.
func (rs *Runs) Destroy(ctx context.Context, app string) error {
	if err := rs.stop(ctx, func(other string) bool { return other == app }); err != nil {
		return err
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	delete(rs.byApp, app)
	return assets.RemoveAll(filepath.Join(rs.Dir, app))
}
