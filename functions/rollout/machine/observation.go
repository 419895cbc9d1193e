package machine

import (
	"cmp"
	"hash/fnv"
	"math"
	"slices"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/wire"
)

// This file compares a hive's declaration with its last report. Only the agents that the rollout's
// plan changes are considered. Agent lists are sorted by name, and Seek advances through a list to
// the named agent.

// Condition is the sync status of a hive with respect to the rollout's agents.
type Condition uint8

// Values of Condition.
const (
	Silent Condition = iota + 1 // no recent report
	OutOfSync
	InSync
)

// Observation is the observation of one hive in one reconcile pass.
type Observation struct {
	Revision uint64 // revision of the declaration; 0 if the hive is not declared
	Has      bool   // the declaration already contains the rollout's change
	Barred   Reason // why the declaration cannot accept the change; "" if it can
	// Idle means that an agent is not up and the plan sets no state for it. Being in sync then does
	// not show that the change works.
	Idle bool

	Condition Condition
	WasOff    bool   // the hive is silent, and was out of sync in its last report
	For       Millis // how long the hive has been in this condition; [UnknownDuration] if unknown
	Follows   uint64 // revision of the declaration that the report refers to
	Age       Millis // age of the report
	CheckAge  Millis // at the time of the report, the longest time since any in-sync agent last passed a health check

	Agent    string     // the first agent that is out of sync; "" for none
	Reported wire.State // that agent's reported state, if it is not the declared one
	Error    string     // the error that the hive reports for that agent, or for the hive as a whole

	// downFor is how long no agent has been up, whatever its config. It is 0 while one is.
	downFor     Millis
	applied     bool // every agent has its declared state and config, even if the report has an error
	otherConfig bool // an agent has not got its declared config
	interrupted bool // such an agent is down

	featuresKnown bool   // the hive has a readable report
	features      string // features that the hive supports, separated by commas
}

// supports reports whether the hive has every feature of a comma-separated list. A hive without a
// readable report is assumed to have them all.
func (obs *Observation) supports(needs string) bool {
	lacks := func(feature string) bool { return !slices.Contains(strings.Split(obs.features, ","), feature) }
	return needs == "" || !obs.featuresKnown || !slices.ContainsFunc(strings.Split(needs, ","), lacks)
}

// UnknownDuration is the value of [Observation.For] when the duration is unknown, as when the report does not
// include the time of the agent's last state change.
const UnknownDuration Millis = -1

// forever is the value of [Observation.For] for a hive that declares none of the rollout's agents yet.
const forever Millis = math.MaxInt64

// Observer is a plan's agents, sorted by name, in the form needed to observe hives. Build it once per
// pass with [Plan.Observer], and call [Observer.Observe] for each hive.
type Observer []desiredAgent

// desiredAgent is the value that the plan gives one agent.
type desiredAgent struct {
	name       string
	configHash string     // hash of the canonical config, which ignores the order of keys
	state      wire.State // "" keeps the declared state
	keepConfig bool       // the plan does not replace the config, so configHash is not compared
	patch      bool       // the plan patches the config
}

// Observer returns the Observer for the plan's agents.
func (p *Plan) Observer() (o Observer) {
	for _, name := range p.agentNames() {
		a := p.Agents[name]
		o = append(o, desiredAgent{name, agentconfig.Canonical(a.Config).Hash(), a.State, a.Config == "", a.Patch != ""})
	}
	return o
}

func (o Observer) hasPatch() bool {
	return slices.ContainsFunc(o, func(w desiredAgent) bool { return w.patch })
}

// fingerprint hashes the configs that the patched agents have in declaration d. The result of a
// patch differs from hive to hive, so [Hive.Want] stores, for each hive, the fingerprint that its
// declaration should have once the patch is applied.
func (o Observer) fingerprint(d Declared) uint64 {
	h := fnv.New64a()
	for _, want := range o {
		if current, _ := d.agents.Seek(want.name); want.patch {
			h.Write([]byte(cmp.Or(current.CanonicalHash, current.ConfigHash) + ",")) // CanonicalHash is "" if the two are equal
		}
	}
	return h.Sum64()
}

// Observe is like [Observer.Compare], but sets [Observation.Has] only if the patched agents also have the configs
// that are expected for hive h.
func (o Observer) Observe(h *Hive, d *Stored[Declared], r *Stored[Reported], now time.Time) Observation {
	obs := o.Compare(d, r, now)
	obs.Has = obs.Has && (!o.hasPatch() || o.fingerprint(d.Value) == h.Want)
	return obs
}

// Compare compares a hive's declaration d with its report r, as of now. It does not check whether a
// patch has been applied.
func (o Observer) Compare(d *Stored[Declared], r *Stored[Reported], now time.Time) Observation {
	age := now.Sub(r.Time)
	obs := Observation{Revision: d.Revision, Has: true, For: UnknownDuration, Follows: r.Value.appliedRevision, Age: millis(age)}
	obs.featuresKnown, obs.features = r.Revision != 0 && !r.Unreadable, r.Value.features
	declaredAgents := d.Value.agents
	for _, want := range o {
		current, declared := declaredAgents.Seek(want.name)
		hasConfig := want.keepConfig || cmp.Or(current.CanonicalHash, current.ConfigHash) == want.configHash
		obs.Has = obs.Has && declared && current.State == cmp.Or(want.state, current.State) && hasConfig
		obs.Idle = obs.Idle || want.state == "" && current.State != wire.Up
		switch {
		case d.Unreadable, declared && current.State == "": // an empty state means that the agent cannot be decoded
			obs.Barred = Unreadable
		case current.State == wire.Destroyed && want.state != current.State:
			obs.Barred = cmp.Or(obs.Barred, Destroyed)
		case !declared && want.state == "":
			obs.Barred = cmp.Or(obs.Barred, Undeclared)
		}
	}
	obs.Idle = obs.Idle && obs.Barred != Unreadable // the agent may well be up
	switch {
	case obs.Barred == Unreadable:
		obs.Condition, obs.Error = OutOfSync, skipMessages[Unreadable]
	case r.Unreadable:
		obs.Condition, obs.Error = OutOfSync, "the hive's report cannot be read"
	default:
		o.compare(&obs, d, &r.Value, now)
	}
	if (fleet.Hive{HasReport: r.Revision != 0, Age: age}).Check() == fleet.Silent {
		obs.Condition, obs.For, obs.WasOff = Silent, UnknownDuration, r.Revision != 0 && obs.Condition == OutOfSync
	}
	return obs
}

// compare sets the condition in obs and its duration. A hive has been in sync since the last of its
// agents came into sync, and out of sync since the first of them went out of sync. An agent that is
// not declared yet is ignored.
func (o Observer) compare(obs *Observation, d *Stored[Declared], r *Reported, now time.Time) {
	inSyncFor, outOfSyncFor := forever, UnknownDuration
	// Omit the report's age, so that even a stale report yields InSync or OutOfSync. Compare needs
	// that result for WasOff, and then replaces it with Silent.
	hive := fleet.Hive{Revision: d.Revision, HasReport: true, Follows: r.appliedRevision, Problem: r.problem}
	declaredAgents, reportedAgents := d.Value.agents, r.agents
	obs.downFor, obs.applied = forever, true
	for _, want := range o {
		current, declared := declaredAgents.Seek(want.name)
		got, listed := reportedAgents.Seek(want.name)
		stateAge := UnknownDuration
		if listed && Millis(got.StateAge) != UnknownDuration {
			stateAge = Millis(got.StateAge) + obs.Age // how long the agent has been in its reported state, as of now
		}
		obs.downFor = min(obs.downFor, downFor(got.State, stateAge))
		if !declared {
			continue
		}
		otherConfig := got.ConfigHash != current.ConfigHash && current.State != wire.Destroyed
		obs.applied = obs.applied && !otherConfig && hive.State(current.Declared, got.Reported) == current.State
		obs.otherConfig = obs.otherConfig || otherConfig
		obs.interrupted = obs.interrupted || otherConfig && got.ConfigHash != "" && got.State == wire.StateUnknown
		cause := hive.Agent(current.Declared, got.Reported) // why the agent is out of sync, if it is
		if cause == fleet.InSync {
			if current.State == wire.Offline && want.state == wire.Up { // like an undeclared agent, it has no health to prove
				stateAge = forever
			}
			inSyncFor, obs.CheckAge = min(inSyncFor, stateAge), max(obs.CheckAge, Millis(got.CheckAge))
			continue
		}
		if outOfSyncFor = max(outOfSyncFor, stateAge); obs.Agent != "" {
			continue
		}
		obs.Agent, obs.Error = want.name, cmp.Or(got.Error, r.problem)
		// hive.State is the reported state, or unknown if that describes an earlier agent of this name.
		if state := hive.State(current.Declared, got.Reported); state != current.State {
			obs.Reported = state
		}
	}
	switch {
	case obs.Agent == "":
		obs.Condition, obs.For = InSync, inSyncFor
	// the report predates the declaration, so count at most the time since the declaration changed
	case r.appliedRevision < d.Revision:
		obs.Condition, obs.For = OutOfSync, min(outOfSyncFor, millis(now.Sub(d.Time)))
	default:
		obs.Condition, obs.For = OutOfSync, outOfSyncFor
	}
}

// downFor returns how long an agent has not been up, given its reported state and the age of that state.
func downFor(state wire.State, age Millis) Millis {
	switch {
	case state == wire.Up:
		return 0
	case state != wire.StateUnknown: // it is stopped on purpose, or does not exist
		return forever
	case age == UnknownDuration:
		return briefOutage
	}
	return max(age, 1)
}

// millis converts d to Millis. A negative duration becomes 0.
func millis(d time.Duration) Millis { return Millis(max(d.Milliseconds(), 0)) }

// maxErrorLen is the maximum length in bytes of a hive's error text in a rollout's status.
const maxErrorLen = 200

// problem describes for operators why the hive is not in sync. It returns "" if the hive is in
// sync.
func (obs Observation) problem() string {
	text := obs.Error
	switch {
	case obs.Condition == Silent:
		return "the hive is not reporting"
	case obs.Agent != "" && obs.Error != "":
		text = obs.Agent + ": " + obs.Error
	case obs.Condition == OutOfSync && obs.Error == "" && obs.Follows < obs.Revision:
		return "the hive has not applied its latest declaration"
	case obs.Reported != "":
		text = obs.Agent + " is reported as " + string(obs.Reported)
	case obs.Agent != "":
		text = obs.Agent + " does not have the declared config"
	}
	return strings.ToValidUTF8(wire.OneLine(truncate(text)), "")
}
