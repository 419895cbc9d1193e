package machine

import (
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// unstamped returns config without its stamp.
func unstamped(config wire.Config) wire.Config {
	return agentconfig.WithField(config, agentconfig.AppField, nil)
}

// fingerprint hashes a config without what `muster declare restart` changes, which is not drift.
func fingerprint(config wire.Config) string {
	return agentconfig.Canonical(agentconfig.Unpin(agentconfig.WithField(unstamped(config), agentconfig.RestartField, nil))).Hash()
}

func withStamp(config wire.Config, stamp agentconfig.Stamp) wire.Config {
	value, _ := json.Marshal(stamp) // no field can fail
	return agentconfig.Canonical(agentconfig.WithField(config, agentconfig.AppField, value))
}

// withRestore returns a version's config with another restore ID in its stamp.
func withRestore(config wire.Config, id string) wire.Config {
	stamp, _ := agentconfig.StampOf(config)
	stamp.Restore = id
	return withStamp(config, stamp)
}

// Config is what an app needs to know about a declared config.
type Config struct {
	agentconfig.Stamp
	Stamped bool
	Edited  bool // it has no stamp, or does not match its stamp
}

// DescribeConfig reads the stamp of a config.
func DescribeConfig(config wire.Config) (c Config) {
	c.Stamp, c.Stamped = agentconfig.StampOf(config)
	c.Edited = !c.Stamped || c.Hash != fingerprint(config)
	return c
}

// Hive is the observation of one hive for one app.
type Hive struct {
	Name string
	// Labels is nil if the hive's labels are missing or unreadable, or date from before its removal.
	Labels           map[string]string
	LabelsUnreadable bool // the selector may match
	Drained          bool

	Revision    uint64        // of the declaration; 0 if the hive is not declared
	DeclaredFor time.Duration // time since the agent's entry last changed
	Unreadable  bool          // the declaration, or the agent's entry, cannot be decoded
	State       wire.State    // the agent's declared state; "" if it is not declared
	Config

	Sync      fleet.Cause
	InSyncFor time.Duration // how long the agent had been in its state when the hive last reported
	Error     string        // reported for the agent or the hive
	HasReport bool
	WasActive bool // the latest report, however old, shows that the agent may have a process
	Follows   bool // that report is for the current declaration
	Features  []string
	// ReportUnreadable means that what the hive runs is unknown. Sync is then [fleet.Silent].
	ReportUnreadable bool

	Up                bool // that report shows it up, with any config
	Starting, Held    bool // see [wire.ReportAgent]
	Restarts, Crashes int  // see [wire.Observed]
	LastExit, Notice  string
	GoneAddress       string
}

// serves reports whether a recent report shows the agent up.
func (h *Hive) serves() bool { return h.Up && h.Sync != fleet.Silent }

// isFailing reports whether the agent should be up, and a recent report shows it out of sync.
func (h *Hive) isFailing() bool {
	return h.State == wire.Up && h.Sync != fleet.InSync && h.Sync != fleet.Silent
}

// mustAdopt reports whether the hive runs the agent although it is not declared, as after the restore
// of an older backup. Declaring it as usual would restart it without a failure budget.
func (h *Hive) mustAdopt() bool {
	return h.isOpen() && h.State == "" && h.WasActive && slices.Contains(h.Features, wire.FeatureRunner)
}

// runs reports whether the agent is declared to have a process.
func (h *Hive) runs() bool { return h.State == wire.Up || h.State == wire.Paused }

// isOpen reports whether the app may change the hive's agent.
func (h *Hive) isOpen() bool { return !h.Unreadable && h.State != wire.Destroyed }

// needsJoin reports whether the agent of a selected hive has yet to be declared, or started again.
func (h *Hive) needsJoin() bool { return h.isOpen() && (h.State == "" || h.Stopped) }

// isStopping reports whether the app has set the agent offline, and the hive has not confirmed that.
func (h *Hive) isStopping() bool {
	return h.Stopped && h.State == wire.Offline && h.Sync != fleet.InSync && (h.Sync != fleet.Silent || h.WasActive || h.ReportUnreadable)
}

// target is a version, in the form in which it is compared with many hives.
type target struct {
	*Version
	stamp    agentconfig.Stamp
	needs    []string // features
	schedule string
}

// targetOf returns the zero value if v is nil.
func targetOf(v *Version) target {
	if v == nil {
		return target{}
	}
	spec, _ := agentconfig.Parse(v.Config) // Check has validated it
	needs := spec.Features
	if spec.HasAssets() || spec.Schedule != "" {
		needs = append(needs, wire.FeatureRunner) // a hook gets the config, but not what it names
	}
	return target{v, DescribeConfig(v.Config).Stamp, needs, spec.Schedule}
}

// isOn reports whether the hive's config is the version, or an edited copy of it.
func (t target) isOn(h *Hive) bool {
	return t.Version != nil && h.Version == t.stamp.Version && h.Hash == t.stamp.Hash
}

// missing returns the features that the hive lacks for the version. A hive without a report is assumed
// to have all.
func (t target) missing(h *Hive) (features []string) {
	for _, f := range t.needs {
		if h.HasReport && !slices.Contains(h.Features, f) {
			features = append(features, f)
		}
	}
	return features
}

// describeMissing says what to do about a hive that lacks features.
func describeMissing(features []string) string {
	if features = slices.DeleteFunc(features, func(f string) bool { return f == wire.FeatureRunner }); len(features) == 0 {
		return "start this hive with --run: the config has files, secrets, addresses or a schedule"
	}
	return "upgrade this hive: the config needs " + agentconfig.Describe(features)
}

// isBehind reports whether a selected hive has, or may be running, an unedited version other than t.
func (t target) isBehind(h *Hive) bool {
	return t.Version != nil && h.isOpen() && !h.needsJoin() && !h.Edited && (!t.isOn(h) || t.isHeldOn(h))
}

// isHeldOn reports whether the hive keeps running what it ran before a restore, and would accept t.
func (t target) isHeldOn(h *Hive) bool {
	return h.Held && h.WasActive && h.State == wire.Up && h.Restore != t.stamp.Restore
}
