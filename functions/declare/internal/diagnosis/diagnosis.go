// Package diagnosis interprets the report (observed state) of a hive (managed host) for the
// declare.status and declare.fleet ops, so that both give the same explanations. It determines
// which agents (workloads) may be running, and whether an agent fails because the hive's Muster
// release is too old for the agent's config. Start with [Release.AgentError].
package diagnosis

import (
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/internal/insync"
	"muster/wire"
)

// MayRun reports whether an agent that is reported in state s may have a running process.
func MayRun(s wire.State) bool { return s != wire.Offline && s != wire.Destroyed }

// Needs returns the names of the optional features that a hive must support to run config,
// separated by spaces.
func Needs(config wire.Config) string {
	return strings.Join(agentconfig.Missing(config, "", nil), " ")
}

// Release describes the limitations of the Muster release that a hive runs. The zero value has no
// limitations.
type Release struct {
	missingFeatures uint32 // bit i is set if the hive does not support features[i]
	ignoresConfigs  bool   // the release predates agent configs
}

// features lists every optional config feature of the current release.
var features = agentconfig.Features()

// ReleaseOf derives a hive's limitations from its report. Releases that predate agent configs are
// recognized by the absence of the report's process field.
func ReleaseOf(report *wire.Report) Release {
	r := Release{ignoresConfigs: report.Process == ""}
	for i, feature := range features {
		if !slices.Contains(report.Features, feature) {
			r.missingFeatures |= 1 << i
		}
	}
	return r
}

// AgentError returns the error to display for an agent: the reported error, with advice to upgrade
// if the hive is too old for the declared config. needs is the result of [Needs] for that config.
//
// A missing feature is mentioned only if the agent reports an error. An older hive that delegates
// agents to a user-supplied command passes any config to that command, so the config may work
// without the feature.
func (r Release) AgentError(h insync.Hive, want insync.Declared, got insync.Reported, needs string) string {
	h.Age = 0 // treat a stale report as fresh, so that it gets the same advice
	switch {
	case h.Follows != h.Revision: // the report is for a different revision of the declaration
		return got.Error
	case r.ignoresConfigs && got.ConfigHash == "" && h.Agent(want, got) == insync.WrongConfig:
		return "upgrade this hive: its release does not support configs"
	case got.Error == "" || want.State == wire.Destroyed:
		return got.Error
	}
	var missing []string
	for i, feature := range features {
		if r.missingFeatures&(1<<i) != 0 && slices.Contains(strings.Fields(needs), feature) {
			missing = append(missing, feature)
		}
	}
	if missing == nil {
		return got.Error
	}
	return "upgrade this hive: its runner does not support " + strings.Join(missing, ", ") + "; " + got.Error
}
