package agentconfig

import (
	"slices"
	"strings"

	"muster/wire"
)

// Features returns what a hive of this release lists in [wire.Report.Features].
func Features() []string {
	return []string{
		wire.FeatureCheckStrict, wire.FeatureCheckTimeout, wire.FeatureHiveAddress,
		wire.FeatureScalars, wire.FeatureServiceDrain,
	}
}

// Describe lists features in words for an operator.
func Describe(features []string) string {
	return strings.NewReplacer(
		wire.FeatureScalars, "unquoted numbers and booleans", wire.FeatureHiveAddress, "a service.address without a host",
	).Replace(strings.Join(features, ", "))
}

func (s *Spec) require(feature string) {
	if i, found := slices.BinarySearch(s.Features, feature); !found {
		s.Features = slices.Insert(s.Features, i, feature)
	}
}

// Missing returns the features that config needs and a hive does not support.
//
// running is the config with which the agent is up and in sync on that hive, or "". Its features
// count as supported: an older hive with --on-change lists none, but passes any config to its hook.
func Missing(config, running wire.Config, supported []string) []string {
	next, _ := Parse(config) // the hive reports an invalid config itself
	current, _ := Parse(running)
	return slices.DeleteFunc(next.Features, func(f string) bool {
		return slices.Contains(supported, f) || slices.Contains(current.Features, f)
	})
}
