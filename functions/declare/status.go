package declare

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	hive := r.IDs[0]
	wanted, err := f.wanted.View(ctx, hive)
	if err = known(hive, wanted, err); err != nil {
		return nil, err
	}
	reported, err := store.Read(ctx, f.reported, hive)
	if err != nil {
		return nil, err
	}
	status := wire.HiveStatus{Hive: hive, Revision: wanted.Revision, Stale: true, Agents: map[string]wire.AgentStatus{}}
	var report *wire.Report
	if !reported.Absent() {
		report = new(wire.Report)
		if err := json.Unmarshal(reported.Value, report); err != nil {
			return nil, store.Corrupt(f.reported.Bucket(), reported, err)
		}
	}
	compare(&status, wanted.Doc, report, reported.Time, f.now())
	return encodeStatus(status, f.wanted.MaxValue())
}

// statusBody is a status, encoded to see how large it is.
type statusBody []byte

// AppendJSON implements [payload.Appender].
func (s statusBody) AppendJSON(b []byte) []byte { return append(b, s...) }

// encodeStatus encodes a status so that it fits limit bytes. What the hive has observed is left out for it, then errors are shortened; states are not left out: who
// misses one would take the agent for undeclared. Where even they do not fit, the refusal tells how the hive is.
func encodeStatus(s wire.HiveStatus, limit int) (statusBody, error) {
	body, err := json.Marshal(s, json.Deterministic(true))
	if err != nil || len(body) <= limit {
		return body, err
	}
	for name, a := range s.Agents {
		a.Observed = nil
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
	if report != nil {
		age := max(now.Sub(arrived), 0)
		ms := age.Milliseconds()
		s.WantedRevisionSeen, s.AgeMS = &report.WantedRevision, &ms
		if at := report.ReportedAt.UTC(); !at.IsZero() {
			s.ReportedAt = &at
		}
		s.Stale = age > wire.ReportStale
		s.FromStore, s.Problem, s.Features = report.FromStore, report.Problem, report.Features
		for _, name := range slices.Sorted(maps.Keys(report.Agents)) {
			if _, declared := wanted.find(name); !declared && runs(report.Agents[name].State) {
				s.Undeclared = append(s.Undeclared, name)
			}
		}
	}
	s.InSync = !s.Stale && report.WantedRevision == s.Revision
	for _, a := range wanted.agents {
		line := wire.AgentStatus{Wanted: cmp.Or(a.state, a.unknown), Reported: wire.StateUnknown, Observed: &wire.Observed{}}
		config := ""
		if report != nil {
			if r, ok := report.Agents[a.name]; ok {
				line.Reported, line.Error, config = cmp.Or(r.State, wire.StateUnknown), r.Error, r.ConfigHash
				line.Observed, line.Warning = cmp.Or(r.Observed, line.Observed), r.Warning
				if a.replaces != 0 && report.WantedRevision <= a.replaces && a.replaces < s.Revision { // said of the agent that had the name before
					line.Reported = wire.StateUnknown
				}
				if report.Process == "" && report.WantedRevision == s.Revision && config == "" && line.Reported == line.Wanted && wire.Config(a.config).Hash() != "" {
					line.Error = cmp.Or(line.Error, "the hive is of a release that knows no configs; upgrade it")
				}
			}
		}
		line.InSync = a.state != "" && !s.Stale && line.Reported == line.Wanted && line.Error == "" && config == wire.Config(a.config).Hash()
		s.InSync = s.InSync && line.InSync
		s.Agents[a.name] = line
	}
}

// runs tells whether there is anything of an agent in that state.
func runs(s wire.State) bool { return s != wire.Offline && s != wire.Destroyed }
