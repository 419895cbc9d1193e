// Package diagnosis holds what declare.status and declare.fleet both conclude from a report, beyond
// whether the hive is in sync.
package diagnosis

import (
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/internal/insync"
	"muster/wire"
)

// MayRun reports whether an agent in a reported state may have a process.
func MayRun(s wire.State) bool { return s != wire.Offline && s != wire.Destroyed }

// Needs returns the features that a config needs, separated by spaces.
func Needs(config wire.Config) string {
	return strings.Join(agentconfig.Missing(config, "", nil), " ")
}

// Release is what a hive's release lacks. The zero value lacks nothing.
type Release struct {
	lacks     uint32 // bit i stands for features[i]
	noConfigs bool
}

var features = agentconfig.Features()

// ReleaseOf derives a hive's release from its report.
func ReleaseOf(report *wire.Report) Release {
	r := Release{noConfigs: report.Process == ""}
	for i, feature := range features {
		if !slices.Contains(report.Features, feature) {
			r.lacks |= 1 << i
		}
	}
	return r
}

// AgentError returns an agent's reported error, with advice to upgrade if the hive is too old for
// the declared config. needs is the result of [Needs]. An agent that is in sync gets no advice: an
// older hive passes any config to its hook.
func (r Release) AgentError(h insync.Hive, want insync.Declared, got insync.Reported, needs string) string {
	h.Age = 0 // the last report of a silent hive is explained too
	switch {
	case h.Follows != h.Revision:
		return got.Error
	case r.noConfigs && got.ConfigHash == "" && h.Agent(want, got) == insync.WrongConfig:
		return "upgrade this hive: its release does not support configs"
	case got.Error == "" || want.State == wire.Destroyed:
		return got.Error
	}
	var missing []string
	for i, feature := range features {
		if r.lacks&(1<<i) != 0 && slices.Contains(strings.Fields(needs), feature) {
			missing = append(missing, feature)
		}
	}
	if missing == nil {
		return got.Error
	}
	return "upgrade this hive: its runner does not support " + strings.Join(missing, ", ") + "; " + got.Error
}
