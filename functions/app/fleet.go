package app

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/app/internal/machine"
	"muster/internal/ctxtime"
	"muster/internal/insync"
	"muster/runtime"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/wire"
)

// fleet is an in-memory copy of what apps need from the hives' declarations, labels and reports. It
// reads nothing until it is first synced, so a replica without apps does not pay for it.
type fleet struct {
	declarations, labels, reports *index.Index
	used                          atomic.Bool

	mu      sync.Mutex
	hives   map[string]*hive
	sorted  []*hive                         // nil after a hive was added or dropped
	configs map[wire.Config]describedConfig // most hives have the same few configs
}

type hive struct {
	name string

	revision   uint64 // of the declaration; 0 if there is none
	unreadable bool
	agents     []declaredAgent
	// If the hive was removed, labels up to this revision are left over from before. See
	// [wire.HeaderCELabels].
	removedLabels uint64

	labels         map[string]string // nil if they are missing or unreadable
	labelsRevision uint64

	report *report // nil if there is none
}

type declaredAgent struct {
	name string
	insync.Declared
	config machine.Config
	since  time.Time // when the entry last changed, or else when the copy first read it
}

type describedConfig struct {
	hash string
	machine.Config
}

const maxCachedConfigs = 1024

type report struct {
	storedAt time.Time
	follows  uint64
	problem  string
	features []string
	agents   []reportedAgent
}

type reportedAgent struct {
	name string
	insync.Reported
	stateAge          time.Duration // at the time of the report
	starting, held    bool
	restarts, crashes int
	lastExit, notice  string
}

func newFleet(bus *runtime.Bus) *fleet {
	f := &fleet{hives: map[string]*hive{}, configs: map[wire.Config]describedConfig{}}
	f.declarations = index.New(bus.Bucket(spec.Wanted), f.updater(f.setDeclaration))
	f.labels = index.New(bus.Bucket(spec.Labels), f.updater(setLabels))
	f.reports = index.New(bus.Bucket(spec.Reported), f.updater(setReport))
	return f
}

// fleet returns this replica's copy of the fleet.
func (f *function) fleet() *fleet {
	current := f.cache.Load()
	current.used.Store(true)
	return current
}

// evictIdleFleet frees the copy when it has not been used for some minutes.
func (f *function) evictIdleFleet(ctx context.Context) {
	for ctxtime.Sleep(ctx, 5*time.Minute) {
		if !f.cache.Load().used.Swap(false) {
			f.cache.Store(newFleet(f.Bus))
		}
	}
}

// sync reads the buckets in the order that [machine.Observation] requires. Reports come first, so that
// none refers to a declaration that is not read yet.
func (f *fleet) sync(ctx context.Context) error {
	for _, idx := range []*index.Index{f.reports, f.declarations, f.labels} {
		if err := idx.Sync(ctx); err != nil {
			return err
		}
	}
	return nil
}

// updater returns an index's callback, which applies set to the hive of each revision.
func (f *fleet) updater(set func(*hive, wire.Revision)) func(wire.Revision) {
	return func(r wire.Revision) {
		if !wire.ValidName(r.Key) {
			return
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		h, known := f.hives[r.Key]
		if !known {
			h = &hive{name: r.Key}
			f.hives[r.Key], f.sorted = h, nil
		}
		if set(h, r); h.revision == 0 && h.removedLabels == 0 && h.labelsRevision == 0 && h.report == nil {
			delete(f.hives, r.Key)
			f.sorted = nil
		}
	}
}

func (f *fleet) setDeclaration(h *hive, r wire.Revision) {
	before := h.agents
	h.revision, h.unreadable, h.agents, h.removedLabels = 0, false, nil, 0
	if r.Absent() {
		h.removedLabels, _ = strconv.ParseUint(r.First(wire.HeaderCELabels), 10, 64)
		return
	}
	var record *struct {
		Agents map[string]jsontext.Value `json:"agents"`
	}
	if h.revision, h.unreadable = r.Revision, json.Unmarshal(r.Value, &record) != nil || record == nil; h.unreadable {
		return
	}
	for name, raw := range record.Agents {
		var a struct {
			State    wire.State  `json:"state"`
			Config   wire.Config `json:"config"`
			Replaces uint64      `json:"replaces"`
		}
		if json.Unmarshal(raw, &a) != nil || !a.State.Valid() {
			a.State = ""
		}
		config := f.describe(a.Config)
		agent := declaredAgent{name, insync.Declared{State: a.State, ConfigHash: config.hash, Replaces: a.Replaces}, config.Config, r.Time}
		if i := slices.IndexFunc(before, func(b declaredAgent) bool { return b.name == name && b.Declared == agent.Declared }); i >= 0 {
			agent.since = before[i].since
		}
		h.agents = append(h.agents, agent)
	}
}

func (f *fleet) describe(config wire.Config) describedConfig {
	described, cached := f.configs[config]
	if !cached {
		if len(f.configs) == maxCachedConfigs {
			clear(f.configs)
		}
		described = describedConfig{config.Hash(), machine.DescribeConfig(config)}
		f.configs[config] = described
	}
	return described
}

func setLabels(h *hive, r wire.Revision) {
	var record wire.LabelRecord
	if h.labels, h.labelsRevision = nil, 0; !r.Absent() && json.Unmarshal(r.Value, &record) == nil {
		h.labels, h.labelsRevision = record.Labels, r.Revision
	}
}

func setReport(h *hive, r wire.Revision) {
	var decoded wire.Report
	if h.report = nil; r.Absent() || json.Unmarshal(r.Value, &decoded) != nil {
		return
	}
	h.report = &report{storedAt: r.Time, follows: decoded.WantedRevision, problem: shorten(decoded.Problem), features: decoded.Features}
	for name, a := range decoded.Agents {
		agent := reportedAgent{name: name, stateAge: math.MaxInt64, starting: a.Starting, held: a.Held}
		agent.Reported = insync.Reported{State: a.State, ConfigHash: a.ConfigHash, Error: shorten(a.Error)}
		if a.Observed != nil {
			agent.restarts, agent.crashes, agent.lastExit, agent.notice = a.Restarts, a.Crashes, shorten(a.LastExit), shorten(a.Notice)
			if a.Since != nil {
				agent.stateAge = decoded.ReportedAt.Sub(*a.Since)
			}
		}
		h.report.agents = append(h.report.agents, agent)
	}
}

// maxErrorLen bounds the memory for a hive's error, and the size of a status reply.
const maxErrorLen = 300

func shorten(text string) string {
	if len(text) <= maxErrorLen {
		return text
	}
	return strings.ToValidUTF8(text[:maxErrorLen], "") + "…"
}

// observe returns the hives that the selector matches or that have the app's agent. A hive counts as
// silent until it has reported since the latest restore.
func (f *fleet) observe(app string, selector machine.Selector, rollouts map[string]wire.RolloutStatus, latest restore, now time.Time) machine.Observation {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sorted == nil {
		f.sorted = slices.SortedFunc(maps.Values(f.hives), func(a, b *hive) int { return strings.Compare(a.name, b.name) })
	}
	o := machine.Observation{Name: app, Rollouts: rollouts, LatestRestore: latest.id, Now: now}
	for _, h := range f.sorted {
		labels := h.labels
		if h.labelsRevision <= h.removedLabels {
			labels = nil
		}
		at := slices.IndexFunc(h.agents, func(a declaredAgent) bool { return a.name == app })
		if at < 0 && !h.unreadable && !selector.Matches(labels) {
			continue
		}
		observed := machine.Hive{Name: h.name, Labels: labels, Revision: h.revision, Unreadable: h.unreadable}
		agent := declaredAgent{name: app}
		if at >= 0 {
			agent = h.agents[at]
			observed.State, observed.Config, observed.Unreadable = agent.State, agent.config, agent.State == ""
			observed.DeclaredFor = now.Sub(agent.since)
		}
		if h.report != nil {
			if h.report.describe(&observed, agent, now); !h.report.storedAt.After(latest.at) {
				observed.Sync = insync.Silent
			}
		}
		o.Hives = append(o.Hives, observed)
	}
	return o
}

// describe adds to h what the report says about the agent.
func (r *report) describe(h *machine.Hive, agent declaredAgent, now time.Time) {
	var got reportedAgent
	if i := slices.IndexFunc(r.agents, func(a reportedAgent) bool { return a.name == agent.name }); i >= 0 {
		got = r.agents[i]
	}
	state := insync.Hive{Revision: h.Revision, HasReport: true, Follows: r.follows, Age: now.Sub(r.storedAt), Problem: r.problem}
	h.HasReport, h.Features = true, r.features
	h.WasActive = got.State != "" && got.State != wire.Offline && got.State != wire.Destroyed
	h.Up, h.Starting, h.Held = got.State == wire.Up, got.starting, got.held
	h.Restarts, h.Crashes, h.LastExit, h.Notice = got.restarts, got.crashes, got.lastExit, got.notice
	h.Sync, h.InSyncFor, h.Error = state.Agent(agent.Declared, got.Reported), got.stateAge, cmp.Or(got.Error, r.problem)
}
