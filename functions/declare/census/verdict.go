package census

import (
	"cmp"
	"fmt"
	"time"

	"muster/internal/insync"
	"muster/internal/packed"
	"muster/wire"
)

// verdict is how a hive is.
type verdict struct {
	why        string // wire.HiveInSync, HiveOff or HiveSilent
	since      int64
	unreadable string // the bucket in which its record is
}

// evidence is the input of package insync at a time, in Unix ns.
func (h *hive) evidence(now int64) insync.Hive {
	r := h.report
	if r == nil {
		return insync.Hive{Revision: h.revision}
	}
	return insync.Hive{Revision: h.revision, HasReport: true, Follows: r.follows, Age: time.Duration(now - r.arrived), Problem: r.problem}
}

// judge classifies a declared hive.
func (h *hive) judge(now int64, doubtLabels bool) verdict {
	r, cause := h.report, h.evidence(now).Check()
	switch {
	case !h.wanted.readable:
		return verdict{wire.HiveOff, h.declared, wire.BucketWanted}
	case doubtLabels:
		return verdict{wire.HiveOff, h.labels.stored, wire.BucketLabels}
	case r == nil:
		return verdict{why: wire.HiveSilent, since: h.declared}
	case !r.readable:
		return verdict{wire.HiveOff, r.arrived, wire.BucketReported}
	case cause == insync.Silent:
		return verdict{why: wire.HiveSilent, since: r.arrived}
	}
	switch h.compare(); {
	case cause == insync.OK && !r.off:
		return verdict{why: wire.HiveInSync}
	case r.follows != h.revision:
		return verdict{why: wire.HiveOff, since: h.declared}
	}
	return verdict{why: wire.HiveOff, since: cmp.Or(r.since, h.declared)}
}

// compare caches in the report how its agents relate to the declaration.
func (h *hive) compare() {
	r := h.report
	if r.judged {
		return
	}
	r.judged, r.off, r.since, r.undeclared, r.warned = true, false, 0, false, false
	for _, is := range h.differences {
		if r.off = true; is.Since != 0 && (r.since == 0 || is.Since < r.since) {
			r.since = is.Since
		}
	}
	for range h.undeclaredAgents {
		r.undeclared = true
	}
	for range h.warnedAgents {
		r.warned = true
	}
}

// pairs yields each declared agent with its entry in the report, which is zero if there is none.
func (h *hive) pairs(yield func(want packed.Declared, got packed.Reported) bool) {
	for wanted, reported := h.wanted.agents, h.report.agents; wanted != ""; {
		want := wanted.Next()
		if got, _ := reported.Seek(want.Name); !yield(want, got) {
			return
		}
	}
}

// differences yields the pairs that are out of sync for a reason of their own, not of the hive's.
func (h *hive) differences(yield func(want packed.Declared, got packed.Reported) bool) {
	e := h.evidence(h.report.arrived)
	for want, got := range h.pairs {
		if cause := e.Agent(want.Declared, got.Reported); cause == insync.OK || cause == insync.HiveProblem {
			continue
		}
		got.State, got.Error = e.State(want.Declared, got.Reported), h.report.release.AgentError(e, want.Declared, got.Reported, want.Needs)
		if !yield(want, got) {
			return
		}
	}
}

// line puts a verdict into words. What the hive says itself goes first.
func (h *hive) line(v verdict) wire.FleetLine {
	l := wire.FleetLine{Hive: h.name, Why: v.why, Since: time.Unix(0, v.since).UTC(), Agents: []string{}}
	switch {
	case v.unreadable != "":
		l.Code, l.Error = wire.CorruptRecord, "its record in "+v.unreadable+" cannot be read"
	case h.report == nil:
		l.Error = "it has never reported"
	case v.why == wire.HiveOff:
		said, seen := h.report.problem, ""
		if h.report.follows != h.revision {
			seen = fmt.Sprintf("it follows revision %d, not %d", h.report.follows, h.revision)
		}
		for want, is := range h.differences {
			if len(l.Agents) < wire.FleetAgentsMax {
				l.Agents = append(l.Agents, clip(want.Name))
			}
			if said = cmp.Or(said, is.Error); seen == "" {
				seen = difference(want, is)
			}
		}
		l.Error = clip(cmp.Or(said, seen))
	}
	return l
}

func difference(want packed.Declared, is packed.Reported) string {
	switch string(want.State) {
	case "":
		return "the declared state of " + want.Name + " cannot be read"
	case string(is.State):
		return want.Name + " has another config than is declared"
	}
	return fmt.Sprintf("%s is %s and should be %s", want.Name, is.State, want.State)
}
