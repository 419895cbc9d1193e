// Package diagnosis interprets a hive's report for the declare.status and declare.fleet ops, so that
// both give the same explanations. It determines which agents may be running, and whether an agent fails
// because the hive's Muster release is too old for the agent's config. Start with [Release.AgentError].
package diagnosis

import (
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// MayRun reports whether an agent that is reported in state s may have a running process.
func MayRun(s wire.State) bool { return s != wire.Offline && s != wire.Destroyed }

// Needs returns the names of the optional features that a hive must support to run config,
// separated by spaces.
func Needs(config wire.Config) string {
	// with nothing supported, all required features are missing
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
// if the hive is too old for the declared config. want is the agent's entry in the hive's
// declaration, got is its entry in the report, and h holds the hive-wide fields of both. needs is
// the result of [Needs] for the declared config.
//
// A missing feature is mentioned only if the agent reports an error, because the config may work without
// the feature. That is the case on a hive that passes configs to a hook instead of the runner.
func (r Release) AgentError(h fleet.Hive, want fleet.Declared, got fleet.Reported, needs string) string {
	h.Age = 0 // treat the report as fresh, so that a stale report gets the same advice
	switch {
	case h.Follows != h.Revision: // the report is for a different revision of the declaration
		return got.Error
	case r.ignoresConfigs && got.ConfigHash == "" && h.Agent(want, got) == fleet.WrongConfig:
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
