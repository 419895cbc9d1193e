package census

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"muster/wire"
)

// verdict is how a hive is.
type verdict struct {
	why        string // wire.HiveInSync, HiveOff or HiveSilent
	since      int64
	unreadable string // the bucket in which its record is
}

// judge follows the rules of declare.status, but that a problem of the whole hive makes it off.
func (h *hive) judge(now int64, doubtLabels bool) verdict {
	r := h.report
	switch {
	case !h.wanted.readable:
		return verdict{wire.HiveOff, h.declared, wire.BucketWanted}
	case doubtLabels:
		return verdict{wire.HiveOff, h.labels.stored, wire.BucketLabels}
	case r == nil:
		return verdict{why: wire.HiveSilent, since: h.declared}
	case !r.readable:
		return verdict{wire.HiveOff, r.arrived, wire.BucketReported}
	case now-r.arrived > int64(wire.ReportStale):
		return verdict{why: wire.HiveSilent, since: r.arrived}
	case r.follows != h.revision:
		return verdict{why: wire.HiveOff, since: h.declared}
	}
	if !r.judged {
		r.judged, r.off, r.since = true, r.problem != "", 0
		for _, is := range h.differences() {
			if r.off = true; is.since != 0 && (r.since == 0 || is.since < r.since) {
				r.since = is.since
			}
		}
	}
	if r.off {
		return verdict{why: wire.HiveOff, since: cmp.Or(r.since, h.declared)}
	}
	return verdict{why: wire.HiveInSync}
}

// differences are the agents that are not as declared: what each should be, and what it is.
func (h *hive) differences() iter.Seq2[Agent, Agent] {
	return func(yield func(Agent, Agent) bool) {
		for wanted, reported := h.wanted.agents, h.report.agents; wanted != ""; {
			want := wanted.next()
			is, found := reported.find(want.Name)
			if !found {
				is = Agent{}
			}
			former := want.Replaces != 0 && h.report.follows <= want.Replaces && want.Replaces < h.revision
			if former || is.State == "" {
				is.State = wire.StateUnknown
			}
			if (is.State != want.State || is.fault != "" || is.Config != want.Config) && !yield(want, is) {
				return
			}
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
		for want, is := range h.differences() {
			if len(l.Agents) < wire.FleetAgentsMax {
				l.Agents = append(l.Agents, clip(want.Name))
			}
			if said = cmp.Or(said, is.fault); seen == "" {
				seen = difference(want, is)
			}
		}
		l.Error = clip(cmp.Or(said, seen))
	}
	return l
}

func difference(want, is Agent) string {
	switch string(want.State) {
	case "":
		return "the declared state of " + want.Name + " cannot be read"
	case string(is.State):
		return want.Name + " has another config than is declared"
	}
	return fmt.Sprintf("%s is %s and should be %s", want.Name, is.State, want.State)
}
