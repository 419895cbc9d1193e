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

	"muster/functions/app/internal/machine"
	"muster/internal/ctxtime"
	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/runtime"
	"muster/runtime/index"
	"muster/runtime/spec"
	"muster/wire"
)

// fleetCache is an in-memory copy of what apps need from the hives' declarations, labels and reports. It
// reads nothing until it is first synced, so a replica without apps does not pay for it.
type fleetCache struct {
	declarations, labels, reports *index.Index
	used                          atomic.Bool

	mu       sync.Mutex
	hives    map[string]*hive
	sorted   []*hive                     // nil after a hive was added or dropped
	configs  map[string]*describedConfig // most hives have the same few configs
	features []string                    // of the latest report, shared with the reports that have the same
}

type hive struct {
	name string

	revision   uint64 // of the declaration; 0 if there is none
	unreadable bool
	agents     packed.Declaration
	entries    []declaredEntry // one for each of agents, in the same order
	// If the hive was removed, labels up to this revision are left over from before. See
	// [wire.HeaderCELabels].
	removedLabels uint64

	labels         map[string]string // nil if they are missing or unreadable
	labelsRevision uint64
	labelsCorrupt  bool
	drained        bool

	report *report // nil if there is none
}

type declaredEntry struct {
	config *describedConfig
	since  int64 // when the entry last changed, or else when the copy first read it, in Unix ns
}

type describedConfig struct {
	hash string
	machine.Config
}

const maxCachedConfigs = 1024

type report struct {
	storedAt   time.Time
	unreadable bool
	follows    uint64
	problem    string
	features   []string
	agents     packed.Report
	details    []agentDetails // only of the agents that have any
}

type agentDetails struct {
	name              string
	starting, held    bool
	restarts, crashes int
	lastExit, notice  string
	goneAddress       string
}

func newFleet(bus *runtime.Bus) *fleetCache {
	f := &fleetCache{hives: map[string]*hive{}, configs: map[string]*describedConfig{}}
	f.declarations = index.New(bus.Bucket(spec.Wanted), f.updater(f.setDeclaration))
	f.labels = index.New(bus.Bucket(spec.Labels), f.updater(setLabels))
	f.reports = index.New(bus.Bucket(spec.Reported), f.updater(f.setReport))
	return f
}

// fleet returns this replica's copy of the fleet.
func (f *function) fleet() *fleetCache {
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
func (f *fleetCache) sync(ctx context.Context) error {
	for _, idx := range []*index.Index{f.reports, f.declarations, f.labels} {
		if err := idx.Sync(ctx); err != nil {
			return err
		}
	}
	return nil
}

// updater returns an index's callback, which applies set to the hive of each revision.
func (f *fleetCache) updater(set func(*hive, wire.Revision)) func(wire.Revision) {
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

func (f *fleetCache) setDeclaration(h *hive, r wire.Revision) {
	before := *h
	h.revision, h.unreadable, h.agents, h.entries, h.removedLabels = 0, false, "", nil, 0
	if r.Absent() {
		h.removedLabels, _ = strconv.ParseUint(r.First(wire.HeaderCELabels), 10, 64)
		return
	}
	d, err := fleet.DecodeDeclaration(r.Value)
	h.revision, h.unreadable, h.entries = r.Revision, err != nil, make([]declaredEntry, len(d.Agents))
	agents := make([]byte, 0, 1024)
	for i, a := range d.Agents {
		config := f.describe(a.RawConfig)
		agent := packed.Declared{Name: a.Name, Declared: fleet.Declared{State: a.State, ConfigHash: config.hash, Replaces: a.Replaces}}
		agents, h.entries[i] = agent.Append(agents), declaredEntry{config, r.Time.UnixNano()}
		if old, at := before.agents.Find(a.Name); at >= 0 && old == agent {
			h.entries[i].since = before.entries[at].since
		}
	}
	h.agents = packed.Declaration(agents)
}

func (f *fleetCache) describe(raw []byte) *describedConfig {
	described := f.configs[string(raw)]
	if described == nil {
		if len(f.configs) == maxCachedConfigs {
			clear(f.configs)
		}
		config := wire.Config(raw)
		described = &describedConfig{config.Hash(), machine.DescribeConfig(config)}
		f.configs[string(config)] = described
	}
	return described
}

func setLabels(h *hive, r wire.Revision) {
	if h.labels, h.labelsRevision, h.labelsCorrupt, h.drained = nil, 0, false, false; r.Absent() {
		return
	}
	record, err := fleet.DecodeLabels(r.Value)
	if h.labelsRevision, h.labelsCorrupt = r.Revision, err != nil; err == nil {
		h.labels, h.drained = record.Labels, record.Drain != nil
	}
}

func (f *fleetCache) setReport(h *hive, r wire.Revision) {
	if h.report = nil; r.Absent() {
		return
	}
	decoded, err := fleet.DecodeReport(r.Value)
	if h.report = (&report{storedAt: r.Time, unreadable: err != nil}); err != nil {
		return
	}
	if !slices.Equal(f.features, decoded.Features) {
		f.features = decoded.Features
	}
	h.report.follows, h.report.problem, h.report.features = decoded.WantedRevision, shorten(decoded.Problem), f.features
	agents := make([]byte, 0, 1024)
	for _, name := range slices.Sorted(maps.Keys(decoded.Agents)) {
		a := decoded.Agents[name]
		agent := packed.Reported{Name: name, Reported: fleet.Reported{State: a.State, ConfigHash: a.ConfigHash, Error: shorten(a.Error)}, StateAge: -1}
		details := agentDetails{name: name, starting: a.Starting, held: a.Held}
		if a.Observed != nil {
			details.restarts, details.crashes, details.lastExit, details.notice = a.Restarts, a.Crashes, shorten(a.LastExit), shorten(a.Notice)
			if details.goneAddress = shorten(a.GoneAddress); a.Since != nil {
				agent.StateAge = max(decoded.ReportedAt.Sub(*a.Since).Milliseconds(), 0)
			}
		}
		if agents = agent.Append(agents); details != (agentDetails{name: name}) {
			h.report.details = append(h.report.details, details)
		}
	}
	h.report.agents = packed.Report(agents)
}

// maxErrorLen bounds the memory for a hive's error, and the size of a status reply.
const maxErrorLen = 300

func shorten(text string) string {
	if len(text) <= maxErrorLen {
		return text
	}
	return strings.ToValidUTF8(text[:maxErrorLen], "") + "…"
}

// observe returns the hives that the selector may match, or that have the app's agent, after a restore also undeclared. A hive counts as
// silent until it has reported since the latest restore.
func (f *fleetCache) observe(app string, selector machine.Selector, rollouts map[string]wire.RolloutStatus, latest restore, now time.Time) machine.Observation {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sorted == nil {
		f.sorted = slices.SortedFunc(maps.Values(f.hives), func(a, b *hive) int { return strings.Compare(a.name, b.name) })
	}
	o := machine.Observation{Name: app, Rollouts: rollouts, LatestRestore: latest.id, Now: now}
	for _, h := range f.sorted {
		labels, labelsCorrupt := h.labels, h.labelsCorrupt
		if h.labelsRevision <= h.removedLabels {
			labels, labelsCorrupt = nil, false
		}
		agent, at := h.agents.Find(app)
		if at < 0 && !h.unreadable && !labelsCorrupt && !selector.Matches(labels) && (latest.id == "" || !h.report.lists(app)) {
			continue
		}
		observed := machine.Hive{Name: h.name, Labels: labels, LabelsUnreadable: labelsCorrupt, Revision: h.revision, Unreadable: h.unreadable}
		if observed.Drained = h.drained && h.labelsRevision > h.removedLabels; at >= 0 {
			observed.State, observed.Config, observed.Unreadable = agent.State, h.entries[at].config.Config, agent.State == ""
			observed.DeclaredFor = now.Sub(time.Unix(0, h.entries[at].since))
		}
		if h.report != nil {
			if h.report.describe(&observed, app, agent.Declared, now); !h.report.storedAt.After(latest.at) {
				observed.Sync = fleet.Silent
			}
		}
		if len(o.Hives) == cap(o.Hives) { // append grows a large slice by only a quarter, and copying dominates
			o.Hives = slices.Grow(o.Hives, len(o.Hives))
		}
		o.Hives = append(o.Hives, observed)
	}
	return o
}

// lists reports whether the report has the agent. r may be nil.
func (r *report) lists(name string) bool {
	if r == nil {
		return false
	}
	agents := r.agents
	_, listed := agents.Seek(name)
	return listed
}

// describe adds to h what the report says about the agent.
func (r *report) describe(h *machine.Hive, name string, want fleet.Declared, now time.Time) {
	if r.unreadable {
		h.ReportUnreadable, h.Error = true, "the hive's report cannot be read"
		return
	}
	agents := r.agents
	got, listed := agents.Seek(name)
	state := fleet.Hive{Revision: h.Revision, HasReport: true, Follows: r.follows, Age: now.Sub(r.storedAt), Problem: r.problem}
	h.HasReport, h.Features, h.Up = true, r.features, got.State == wire.Up
	h.Follows = r.follows == h.Revision
	h.WasActive = got.State != "" && got.State != wire.Offline && got.State != wire.Destroyed
	h.Sync, h.InSyncFor, h.Error = state.Agent(want, got.Reported), time.Duration(got.StateAge)*time.Millisecond, cmp.Or(got.Error, r.problem)
	if listed && got.StateAge < 0 { // the hive does not say
		h.InSyncFor = math.MaxInt64
	}
	if i := slices.IndexFunc(r.details, func(d agentDetails) bool { return d.name == name }); i >= 0 {
		d := r.details[i]
		h.Starting, h.Held, h.Restarts, h.Crashes, h.LastExit, h.Notice = d.starting, d.held, d.restarts, d.crashes, d.lastExit, d.notice
		h.GoneAddress = d.goneAddress
	}
}
