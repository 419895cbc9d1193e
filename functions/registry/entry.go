package registry

import (
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/wire"
)

// maxReplicas limits the replicas of one function, and so the size of its entry.
const maxReplicas = 64

// entry is the stored record of one custom function.
type entry struct {
	LastSeen time.Time          `json:"last_seen"`
	Replicas map[string]replica `json:"replicas"` // by id
	Unknown  jsontext.Value     `json:",embed"`   // fields of newer releases
}

// replica is the latest report of one replica.
type replica struct {
	Version  string    `json:"version"`
	Problems []string  `json:"problems,omitempty"`
	Seen     time.Time `json:"seen"`
}

func (e *entry) clone() *entry { return &entry{e.LastSeen, maps.Clone(e.Replicas), e.Unknown} }

// live returns the replicas that have reported recently.
func (e *entry) live(now time.Time) map[string]replica {
	live := map[string]replica{}
	for id, r := range e.Replicas {
		if now.Sub(r.Seen) <= custom.ReportLifetime && id != custom.HostedReplica { // an older registry stores those too
			live[id] = r
		}
	}
	return live
}

// record adds a report, and drops the replicas that have stopped reporting.
func (e *entry) record(r custom.Report, now time.Time) error {
	live := e.live(now)
	if delete(live, r.Replica); !r.Stopped {
		live[r.Replica] = replica{r.Version, r.Problems, now}
	}
	if len(live) > maxReplicas {
		return wire.Invalid("replica", "the function already has %d replicas, which is the limit", maxReplicas)
	}
	e.LastSeen, e.Replicas = now, live
	return nil
}

const noReplica = "no replica reports; check its process and its host"

// status summarizes the entry, without the function's storage.
func (e *entry) status(function string, now time.Time) wire.CustomFunction {
	s := wire.CustomFunction{Function: function, LastSeen: e.LastSeen}
	for _, r := range e.live(now) {
		s.Replicas, s.Versions, s.Problems = s.Replicas+1, append(s.Versions, r.Version), append(s.Problems, r.Problems...)
	}
	slices.Sort(s.Versions)
	slices.Sort(s.Problems)
	s.Versions, s.Problems = slices.Compact(s.Versions), slices.Compact(s.Problems)
	s.Problems = s.Problems[:min(len(s.Problems), custom.MaxProblems)]
	if s.Replicas == 0 {
		s.Problems = []string{noReplica}
	}
	return s
}

func checkName(function string) error {
	if err := custom.CheckName(function); err != nil {
		return wire.Invalid("function", "%v", err)
	}
	return nil
}

func checkReport(function string, r custom.Report) error {
	tooLong := func(s string) bool { return len(s) > custom.MaxText }
	if len(r.Problems) > custom.MaxProblems || slices.ContainsFunc(r.Problems, tooLong) || tooLong(r.Version) {
		return wire.Invalid("problems", "a report may have %d problems, and %d bytes in each string", custom.MaxProblems, custom.MaxText)
	}
	if err := wire.CheckName("replica", r.Replica); err != nil {
		return err
	}
	return checkName(function)
}
