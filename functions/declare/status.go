package declare

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/insync"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	hive := r.IDs[0]
	wanted, err := f.wanted.View(ctx, hive)
	if err != nil {
		return nil, err
	}
	report, arrived, err := f.readReport(ctx, hive)
	if err != nil && (wanted.Revision != 0 || wire.AsError(err).Code != wire.CorruptRecord) {
		return nil, err
	}
	status := wire.HiveStatus{Hive: hive, Revision: wanted.Revision, Stale: true, Agents: map[string]wire.AgentStatus{}}
	compare(&status, wanted.Doc, report, arrived, f.now())
	if err := known(hive, wanted, nil); err != nil {
		return nil, withReport(wire.AsError(err), status)
	}
	return encodeStatus(status, f.wanted.MaxValue())
}

// withReport adds what an undeclared hive reports, if anything, to its HiveNotDeclared error.
func withReport(e *wire.Error, s wire.HiveStatus) error {
	if s.AgeMS == nil {
		return e
	}
	return e.With("age_ms", *s.AgeMS).With("features", append([]string{}, s.Features...)).
		With("undeclared", append([]string{}, s.Undeclared[:min(len(s.Undeclared), shownAgents)]...))
}

// readReport returns a hive's last report and when it arrived, or nil if there is none.
func (f *function) readReport(ctx context.Context, hive string) (*wire.Report, time.Time, error) {
	stored, err := store.Read(ctx, f.reported, hive)
	if err != nil || stored.Absent() {
		return nil, time.Time{}, err
	}
	report := new(wire.Report)
	if err := json.Unmarshal(stored.Value, report); err != nil {
		return nil, time.Time{}, store.Corrupt(f.reported.Bucket(), stored, err)
	}
	return report, stored.Time, nil
}

// statusBody is a status, encoded to see how large it is.
type statusBody []byte

// AppendJSON implements [payload.Appender].
func (s statusBody) AppendJSON(b []byte) []byte { return append(b, s...) }

// encodeStatus encodes a status so that it fits limit bytes. Observations and warnings are left out for it, then errors are shortened; states are not left out: who
// misses one would take the agent for undeclared. Where even they do not fit, the refusal tells how the hive is.
func encodeStatus(s wire.HiveStatus, limit int) (statusBody, error) {
	body, err := json.Marshal(s, json.Deterministic(true))
	if err != nil || len(body) <= limit {
		return body, err
	}
	for name, a := range s.Agents {
		a.Observed, a.Warning = nil, ""
		s.Agents[name] = a
	}
	if body, err = json.Marshal(s, json.Deterministic(true)); err != nil || len(body) <= limit {
		return body, err
	}
	over := payload.Shorten(s.Agents, func(a *wire.AgentStatus) *string { return &a.Error }, len(body)-limit)
	if over == 0 {
		return json.Marshal(s, json.Deterministic(true))
	}
	right := 0
	for _, a := range s.Agents {
		if a.InSync {
			right++
		}
	}
	return nil, wire.Errorf(wire.TooLarge, "hive %s: stale=%t in_sync=%t, %d of %d agents in sync; the whole status would be %d bytes, the limit is %d",
		s.Hive, s.Stale, s.InSync, right, len(s.Agents), limit+over, limit).With("size", limit+over).With("limit", limit)
}

// compare fills a status with what is wanted beside what was reported. A report's age counts from its arrival. Silence
// is unknown: an agent of which nothing is known is never said to be down.
func compare(s *wire.HiveStatus, wanted *document, report *wire.Report, arrived, now time.Time) {
	h := insync.Hive{Revision: s.Revision}
	if report == nil {
		report = &wire.Report{}
	} else {
		h = evidence(s.Revision, report, max(now.Sub(arrived), 0))
		ms := h.Age.Milliseconds()
		s.WantedRevisionSeen, s.AgeMS = &report.WantedRevision, &ms
		if at := report.ReportedAt.UTC(); !at.IsZero() {
			s.ReportedAt = &at
		}
		s.FromStore, s.Problem, s.Features = report.FromStore, report.Problem, report.Features
		for _, name := range slices.Sorted(maps.Keys(report.Agents)) {
			if _, declared := wanted.find(name); !declared && diagnosis.MayRun(report.Agents[name].State) {
				s.Undeclared = append(s.Undeclared, name)
			}
		}
	}
	s.Stale, s.InSync = h.Check() == insync.Silent, h.Check() == insync.OK
	release := diagnosis.ReleaseOf(report)
	for _, a := range wanted.agents {
		r := report.Agents[a.name]
		want, got, needs := a.declared(), reportedAs(r), ""
		if got.Error != "" { // only then is the config worth parsing
			needs = diagnosis.Needs(wire.Config(a.config))
		}
		line := wire.AgentStatus{
			Wanted: cmp.Or(a.state, a.unknown), Reported: h.State(want, got), InSync: h.Agent(want, got) == insync.OK,
			Error: release.AgentError(h, want, got, needs), Warning: r.Warning, Observed: cmp.Or(r.Observed, &wire.Observed{}),
		}
		s.InSync = s.InSync && line.InSync
		s.Agents[a.name] = line
	}
}

func evidence(revision uint64, r *wire.Report, age time.Duration) insync.Hive {
	return insync.Hive{Revision: revision, HasReport: true, Follows: r.WantedRevision, Age: age, Problem: r.Problem}
}

func (a agent) declared() insync.Declared {
	return insync.Declared{State: a.state, ConfigHash: wire.Config(a.config).Hash(), Replaces: a.replaces}
}

func reportedAs(a wire.ReportAgent) insync.Reported {
	return insync.Reported{State: a.State, ConfigHash: a.ConfigHash, Error: a.Error}
}
