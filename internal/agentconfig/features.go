package agentconfig

import (
	"slices"
	"strings"

	"muster/wire"
)

// A feature is a config option that only newer Muster releases support. Each hive lists its features in
// its report, so that a config can be checked against the hive before the config is applied to an agent.

// Features returns all features of this release, as a hive lists them in [wire.Report.Features].
func Features() []string {
	return []string{
		wire.FeatureCheckStrict, wire.FeatureCheckTCP, wire.FeatureCheckTimeout, wire.FeatureDirectories, wire.FeatureServiceEnv, wire.FeatureFiles, wire.FeatureHiveAddress,
		wire.FeatureRuns, wire.FeatureScalars, wire.FeatureSecrets, wire.FeatureServiceDrain, wire.FeatureStop, wire.FeatureTemplates,
	}
}

// Describe formats feature names as a comma-separated list for an error message. Names that are not
// config field paths are replaced by a description.
func Describe(features []string) string {
	return strings.NewReplacer(
		wire.FeatureScalars, "unquoted numbers and booleans", wire.FeatureHiveAddress, "a service.address without a host",
		wire.FeatureServiceEnv, "a service in env", wire.FeatureRuns, "a schedule",
	).Replace(strings.Join(features, ", "))
}

// require records that the parsed config s needs feature. It keeps s.Features sorted and free of
// duplicates.
func (s *Spec) require(feature string) {
	if i, found := slices.BinarySearch(s.Features, feature); !found {
		s.Features = slices.Insert(s.Features, i, feature)
	}
}

// Missing returns the features that config requires and that are not in supported, the hive's list.
//
// running is the config with which the agent is currently running successfully on that hive, or "".
// The features of running also count as supported. This matters for an older hive that delegates
// agents to a hook: it lists no features, but passes any config to that hook.
func Missing(config, running wire.Config, supported []string) []string {
	next, _ := Parse(config) // errors are ignored here, because the hive reports an invalid config
	current, _ := Parse(running)
	return slices.DeleteFunc(next.Features, func(f string) bool {
		return slices.Contains(supported, f) || slices.Contains(current.Features, f)
	})
}
