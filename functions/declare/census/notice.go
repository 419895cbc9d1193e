package census

import (
	"cmp"
	"math"
	"slices"

	"muster/functions/declare/internal/diagnosis"
	"muster/internal/insync"
	"muster/internal/packed"
	"muster/wire"
)

// notice returns why a hive that is in sync, or has no declaration, is listed in
// [wire.Fleet.Notices], or "" if it is not. Nothing is expected of an undeclared hive, so it is
// listed only while it reports.
func (h *hive) notice(now int64) string {
	if h.evidence(now).Check() == insync.Silent {
		return ""
	}
	switch h.compare(); {
	case h.report.undeclared:
		return wire.NoticeRunningUndeclared
	case h.revision == 0:
		return wire.NoticeUndeclared
	case h.report.warned:
		return wire.NoticeWarning
	}
	return ""
}

// noticeOrder lists the kinds of notice, the most urgent first.
var noticeOrder = []string{wire.NoticeRunningUndeclared, wire.NoticeWarning, wire.NoticeUndeclared}

// noticeRank sorts a notice after all silent hives. It takes the form of a silent hive's rank, so
// that an older replica accepts it as a page cursor.
func noticeRank(why, hive string) Rank {
	return Rank{wire.HiveSilent, firstNotice + int64(slices.Index(noticeOrder, why)), hive}
}

const firstNotice = math.MaxInt64 - 100

func (a Rank) isNotice() bool { return a.why == wire.HiveSilent && a.since >= firstNotice }

// undeclaredAgents yields the reported agents that may run and are not declared.
func (h *hive) undeclaredAgents(yield func(packed.Reported) bool) {
	for wanted, reported := h.wanted.agents, h.report.agents; reported != ""; {
		a := reported.Next()
		if _, declared := wanted.Seek(a.Name); !declared && diagnosis.MayRun(a.State) && !yield(a) {
			return
		}
	}
}

// warnedAgents yields the declared agents that are reported with a warning.
func (h *hive) warnedAgents(yield func(packed.Reported) bool) {
	for _, got := range h.pairs {
		if got.Warning != "" && !yield(got) {
			return
		}
	}
}

func (h *hive) noticeLine(now int64) wire.FleetNotice {
	n := wire.FleetNotice{Hive: h.name, Why: h.notice(now), Agents: []string{}}
	agents := h.undeclaredAgents
	switch {
	case !h.report.readable:
		n.Warning = "the hive has no declaration, and its report cannot be read"
	case h.revision == 0:
		n.Warning = "the hive reports but has no declaration"
	case n.Why == wire.NoticeRunningUndeclared:
		n.Warning = "running but not declared"
	default:
		agents = h.warnedAgents
	}
	for a := range agents {
		n.Agents, n.Warning = append(n.Agents, clip(a.Name)), cmp.Or(n.Warning, a.Warning)
		if len(n.Agents) == wire.FleetAgentsMax {
			break
		}
	}
	return n
}
