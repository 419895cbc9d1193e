package declare

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/fleet"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// status implements the declare.status request. It compares a hive's declaration with its latest
// report, for each agent.
func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	hive := r.IDs[0]
	declaration, err := f.declarations.View(ctx, hive)
	if err != nil {
		return nil, err
	}
	report, arrived, err := f.readReport(ctx, hive)
	// Revision 0 means that the hive is undeclared. HiveNotDeclared then takes precedence over a
	// corrupt report.
	if err != nil && (declaration.Revision != 0 || wire.AsError(err).Code != wire.CorruptRecord) {
		return nil, err
	}
	status := wire.HiveStatus{Hive: hive, Revision: declaration.Revision, Stale: true, Agents: map[string]wire.AgentStatus{}}
	fillStatus(&status, declaration.Doc, report, arrived, f.now())
	if declaration.Revision == 0 {
		return nil, addReportDetails(hiveNotDeclared(hive), status)
	}
	return encodeStatus(status, f.declarations.MaxValue()) // the reply must fit in one NATS message
}

// addReportDetails adds the report's age, the hive's features and its undeclared agents from s to
// the details of e. It returns e unchanged if the hive has never reported.
func addReportDetails(e *wire.Error, s wire.HiveStatus) error {
	if s.AgeMS == nil {
		return e
	}
	if len(s.Undeclared) > 0 {
		e.Message += ". Give each running agent its config, or the hive stops it; muster declare history " + s.Hive + " shows earlier configs"
	}
	return e.With("age_ms", *s.AgeMS).With("features", append([]string{}, s.Features...)).
		With("undeclared", append([]string{}, s.Undeclared[:min(len(s.Undeclared), maxListedAgents)]...))
}

// readReport returns a hive's latest report and the time at which NATS stored it. The report is nil
// if there is none.
func (f *function) readReport(ctx context.Context, hive string) (*wire.Report, time.Time, error) {
	stored, err := store.Read(ctx, f.reportBucket, hive)
	if err != nil || stored.Absent() {
		return nil, time.Time{}, err
	}
	report, err := fleet.DecodeReport(stored.Value)
	if err != nil {
		return nil, time.Time{}, store.Corrupt(f.reportBucket.Bucket(), stored, err)
	}
	return report, stored.Time, nil
}

// statusBody is a [wire.HiveStatus] that was already encoded in order to check its size.
type statusBody []byte

// AppendJSON implements [payload.Appender].
func (s statusBody) AppendJSON(b []byte) []byte { return append(b, s...) }

// encodeStatus encodes s in at most limit bytes. If s is too large, encodeStatus first drops the
// agents' observation details and warnings, and then shortens their errors. It never drops an
// agent, because the caller would conclude that the agent is undeclared. If s still does not fit,
// the TooLarge error summarizes the hive's status.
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
	excess := payload.Shorten(s.Agents, func(a *wire.AgentStatus) *string { return &a.Error }, len(body)-limit)
	if excess == 0 {
		return json.Marshal(s, json.Deterministic(true))
	}
	inSync := 0
	for _, a := range s.Agents {
		if a.InSync {
			inSync++
		}
	}
	return nil, wire.Errorf(wire.TooLarge, "hive %s: stale=%t in_sync=%t, %d of %d agents in sync; the whole status would be %d bytes, the limit is %d",
		s.Hive, s.Stale, s.InSync, inSync, len(s.Agents), limit+excess, limit).With("size", limit+excess).With("limit", limit)
}

// fillStatus fills in s from a declaration and a report, which is nil if the hive has never
// reported. The report's age is measured from arrived, when NATS stored it, not from the hive's own
// timestamp. An agent that the report does not list has the state unknown; it is never assumed to
// be down.
func fillStatus(s *wire.HiveStatus, declaration *document, report *wire.Report, arrived, now time.Time) {
	h := fleet.Hive{Revision: s.Revision}
	if report == nil {
		report = &wire.Report{}
	} else {
		h = hiveSyncInput(s.Revision, report, max(now.Sub(arrived), 0))
		ms := h.Age.Milliseconds()
		s.WantedRevisionSeen, s.AgeMS = &report.WantedRevision, &ms
		if at := report.ReportedAt.UTC(); !at.IsZero() {
			s.ReportedAt = &at
		}
		// FromStore means that the hive is applying the declaration that it cached on disk.
		s.FromStore, s.Problem, s.Features = report.FromStore, report.Problem, report.Features
		for _, name := range slices.Sorted(maps.Keys(report.Agents)) {
			if _, isDeclared := declaration.find(name); !isDeclared && diagnosis.MayRun(report.Agents[name].State) {
				s.Undeclared = append(s.Undeclared, name)
			}
		}
	}
	s.Stale, s.InSync = h.Check() == fleet.Silent, h.Check() == fleet.InSync
	release := diagnosis.ReleaseOf(report) // what the hive's Muster release supports
	for _, a := range declaration.agents {
		r := report.Agents[a.name]
		want, got, needs := a.toDeclared(), toReported(r), ""
		// Parsing the config for its required hive features is only needed to explain an error.
		if got.Error != "" {
			needs = diagnosis.Needs(wire.Config(a.config))
		}
		agentStatus := wire.AgentStatus{
			// unknownState is set instead of state if the stored state is not a valid one.
			Wanted: cmp.Or(a.state, a.unknownState), Reported: h.State(want, got), InSync: h.Agent(want, got) == fleet.InSync,
			Error: release.AgentError(h, want, got, needs), Warning: r.Warning, Observed: cmp.Or(r.Observed, &wire.Observed{}),
		}
		if diagnosis.AttentionOf(r.Observed).Kind != "" {
			s.NeedsAttention = append(s.NeedsAttention, a.name)
		}
		if r.Held { // callers of earlier releases look for a hold here
			s.Problem = cmp.Or(s.Problem, r.Error)
		}
		s.InSync = s.InSync && agentStatus.InSync
		s.Agents[a.name] = agentStatus
	}
}

// hiveSyncInput returns the hive-wide input of the in-sync check, for a declaration at revision and
// a report of the given age.
func hiveSyncInput(revision uint64, r *wire.Report, age time.Duration) fleet.Hive {
	return fleet.Hive{Revision: revision, HasReport: true, Follows: r.WantedRevision, Age: age, Problem: r.Problem}
}

func (a agent) toDeclared() fleet.Declared {
	return fleet.Declared{State: a.state, ConfigHash: wire.Config(a.config).Hash(), Replaces: a.replaces}
}

func toReported(a wire.ReportAgent) fleet.Reported {
	return fleet.Reported{State: a.State, ConfigHash: a.ConfigHash, Error: a.Error}
}
