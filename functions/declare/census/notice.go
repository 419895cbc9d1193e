package census

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/wire"
)

// A notice is a finding about a hive that is neither out of sync nor silent, but that an operator
// should still see: the hive runs undeclared agents, an agent keeps crashing, may have lost data or
// has a warning, or the hive reports without having a declaration.

// notice returns the kind of notice for a hive that is in sync or has no declaration, or "" if
// there is none. An undeclared hive is not expected to report, so it has a notice only while its
// reports are recent. now is in Unix ns.
func (h *hive) notice(now int64) string {
	if h.syncInput(now).Check() == fleet.Silent {
		return ""
	}
	switch h.compareAgents(); { // sets the flags of h.report
	case h.report.hasUndeclared:
		return wire.NoticeRunningUndeclared
	case h.revision == 0:
		return wire.NoticeUndeclared
	case h.report.hasCrashing:
		return wire.NoticeCrashing
	case h.report.hasDataAtRisk:
		return wire.NoticeDataAtRisk
	case h.report.hasWarning:
		return wire.NoticeWarning
	}
	return ""
}

// noticeOrder lists the kinds of notice, the most urgent first.
var noticeOrder = []string{wire.NoticeRunningUndeclared, wire.NoticeCrashing, wire.NoticeDataAtRisk, wire.NoticeWarning, wire.NoticeUndeclared}

// noticeRank returns the sort key and page cursor of a notice in the list of hives that need
// attention. Notices sort after all silent hives, by urgency and then by hive name. The key has the
// form of a silent hive's rank with a timestamp in the far future, so that a replica of an older
// release, which has no notices, still accepts the cursor.
func noticeRank(kind, hive string) Rank {
	return Rank{wire.HiveSilent, firstNotice + int64(slices.Index(noticeOrder, kind)), hive}
}

// firstNotice is the lowest of the timestamps that are reserved for the ranks of notices.
const firstNotice = math.MaxInt64 - 100

func (a Rank) isNotice() bool { return a.status == wire.HiveSilent && a.since >= firstNotice }

// undeclaredAgents yields the reported agents that are not declared and may have a running process.
// The lists of declared and of reported agents are both sorted by name and packed into strings,
// which Next and Seek consume from the front.
func (h *hive) undeclaredAgents(yield func(packed.Reported) bool) {
	for desired, reported := h.desired.agents, h.report.agents; reported != ""; {
		a := reported.Next()
		if _, declared := desired.Seek(a.Name); !declared && diagnosis.MayRun(a.State) && !yield(a) {
			return
		}
	}
}

// agentsNeedingAttention yields each declared agent that keeps crashing or may have lost data, with
// the description.
func (h *hive) agentsNeedingAttention(yield func(name, text string) bool) {
	for want := range h.agentPairs {
		if why, found := h.report.attention[want.Name]; found && !yield(want.Name, why.Text) {
			return
		}
	}
}

// noticeLine returns the hive's entry in [wire.Fleet.Notices]. The hive must have a notice.
func (h *hive) noticeLine(now int64) wire.FleetNotice {
	n, agents := wire.FleetNotice{Hive: h.name, Why: h.notice(now)}, byAgent{}
	switch {
	case !h.report.readable:
		n.Warning = "the hive has no declaration, and its report cannot be read"
	case h.revision == 0:
		n.Warning = "the hive reports but has no declaration"
	}
	if n.Why == wire.NoticeWarning {
		for _, got := range h.agentPairs {
			if got.Warning != "" {
				agents.add(got.Name, got.Warning)
			}
		}
	} else {
		for name, text := range h.agentsNeedingAttention {
			agents.add(name, text)
		}
		for a := range h.undeclaredAgents {
			agents.add(a.Name, cmp.Or(n.Warning, "running but not declared"))
		}
	}
	n.Agents, n.Warning = slices.AppendSeq([]string{}, maps.Keys(agents)), cmp.Or(n.Warning, agents.String())
	if slices.Sort(n.Agents); len(agents) > 0 {
		n.ByAgent = agents
	}
	return n
}
