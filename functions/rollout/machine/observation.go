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

// This file compares the declaration (desired state) of a hive (a managed host) with its last
// report (observed state), for a rollout: a gradual change to many hives. Only the agents
// (workloads) that the rollout's plan changes are considered. Agent lists are sorted by name, and
// Seek advances through a list to the named agent.

// Condition is the sync status of a hive with respect to the rollout's agents.
type Condition uint8

// Values of Condition.
const (
	Silent    Condition = iota + 1 // no recent report
	OutOfSync                      // out of sync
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
func (s *Observation) supports(needs string) bool {
	lacks := func(feature string) bool { return !slices.Contains(strings.Split(s.features, ","), feature) }
	return needs == "" || !s.featuresKnown || !slices.ContainsFunc(strings.Split(needs, ","), lacks)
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

// Observer returns the Lens for the plan's agents.
func (p *Plan) Observer() (l Observer) {
	for _, name := range p.agentNames() {
		a := p.Agents[name]
		l = append(l, desiredAgent{name, agentconfig.Canonical(a.Config).Hash(), a.State, a.Config == "", a.Patch != ""})
	}
	return l
}

func (l Observer) hasPatch() bool {
	return slices.ContainsFunc(l, func(w desiredAgent) bool { return w.patch })
}

// fingerprint hashes the configs that the patched agents have in declaration d. The result of a
// patch differs from hive to hive, so [Hive.Want] stores, for each hive, the fingerprint that its
// declaration should have once the patch is applied.
func (l Observer) fingerprint(d Declared) uint64 {
	h := fnv.New64a()
	for _, want := range l {
		if current, _ := d.agents.Seek(want.name); want.patch {
			h.Write([]byte(cmp.Or(current.CanonicalHash, current.ConfigHash) + ",")) // CanonicalHash is "" if the two are equal
		}
	}
	return h.Sum64()
}

// Observe is like [Observer.Compare], but sets [Observation.Has] only if the patched agents also have the configs
// that are expected for hive h.
func (l Observer) Observe(h *Hive, d *Stored[Declared], r *Stored[Reported], now time.Time) Observation {
	s := l.Compare(d, r, now)
	s.Has = s.Has && (!l.hasPatch() || l.fingerprint(d.Value) == h.Want)
	return s
}

// Compare compares a hive's declaration d with its report r, as of now. It does not check whether a
// patch has been applied.
func (l Observer) Compare(d *Stored[Declared], r *Stored[Reported], now time.Time) Observation {
	age := now.Sub(r.Time)
	s := Observation{Revision: d.Revision, Has: true, For: UnknownDuration, Follows: r.Value.appliedRevision, Age: millis(age)}
	s.featuresKnown, s.features = r.Revision != 0 && !r.Unreadable, r.Value.features
	declaredAgents := d.Value.agents
	for _, want := range l {
		current, declared := declaredAgents.Seek(want.name)
		hasConfig := want.keepConfig || cmp.Or(current.CanonicalHash, current.ConfigHash) == want.configHash
		s.Has = s.Has && declared && current.State == cmp.Or(want.state, current.State) && hasConfig
		s.Idle = s.Idle || want.state == "" && current.State != wire.Up
		switch {
		case d.Unreadable, declared && current.State == "": // an empty state means that the agent cannot be decoded
			s.Barred = Unreadable
		case current.State == wire.Destroyed && want.state != current.State:
			s.Barred = cmp.Or(s.Barred, Destroyed)
		case !declared && want.state == "":
			s.Barred = cmp.Or(s.Barred, Undeclared)
		}
	}
	s.Idle = s.Idle && s.Barred != Unreadable // the agent may well be up
	switch {
	case d.Unreadable:
		s.Condition, s.Error = OutOfSync, skipMessages[Unreadable]
	case r.Unreadable:
		s.Condition, s.Error = OutOfSync, "the hive's report cannot be read"
	default:
		l.compare(&s, d, &r.Value, now)
	}
	if (fleet.Hive{HasReport: r.Revision != 0, Age: age}).Check() == fleet.Silent {
		s.Condition, s.For, s.WasOff = Silent, UnknownDuration, r.Revision != 0 && s.Condition == OutOfSync
	}
	return s
}

// compare sets the condition in s and its duration. A hive has been in sync since the last of its
// agents came into sync, and out of sync since the first of them went out of sync. An agent that is
// not declared yet is ignored.
func (l Observer) compare(s *Observation, d *Stored[Declared], r *Reported, now time.Time) {
	inSyncFor, outOfSyncFor := forever, UnknownDuration
	// Omit the report's age, so that even a stale report yields InSync or Off. See needs that
	// result for WasOff, and then replaces it with Silent.
	hive := fleet.Hive{Revision: d.Revision, HasReport: true, Follows: r.appliedRevision, Problem: r.problem}
	declaredAgents, reportedAgents := d.Value.agents, r.agents
	s.downFor, s.applied = forever, true
	for _, want := range l {
		current, declared := declaredAgents.Seek(want.name)
		got, listed := reportedAgents.Seek(want.name)
		stateAge := UnknownDuration
		if listed && Millis(got.StateAge) != UnknownDuration {
			stateAge = Millis(got.StateAge) + s.Age // how long the agent has been in its reported state, as of now
		}
		s.downFor = min(s.downFor, downFor(got.State, stateAge))
		if !declared {
			continue
		}
		otherConfig := got.ConfigHash != current.ConfigHash && current.State != wire.Destroyed
		s.applied = s.applied && !otherConfig && hive.State(current.Declared, got.Reported) == current.State
		s.otherConfig = s.otherConfig || otherConfig
		s.interrupted = s.interrupted || otherConfig && got.ConfigHash != "" && got.State == wire.StateUnknown
		cause := hive.Agent(current.Declared, got.Reported) // why the agent is out of sync, or OK
		if cause == fleet.InSync {
			if current.State == wire.Offline && want.state == wire.Up { // like an undeclared agent, it has no health to prove
				stateAge = forever
			}
			inSyncFor, s.CheckAge = min(inSyncFor, stateAge), max(s.CheckAge, Millis(got.CheckAge))
			continue
		}
		if outOfSyncFor = max(outOfSyncFor, stateAge); s.Agent != "" {
			continue
		}
		s.Agent, s.Error = want.name, cmp.Or(got.Error, r.problem)
		// hive.State is the reported state, or unknown if that describes an earlier agent of this name.
		if state := hive.State(current.Declared, got.Reported); state != current.State {
			s.Reported = state
		}
	}
	switch {
	case s.Agent == "":
		s.Condition, s.For = InSync, inSyncFor
	// the report predates the declaration, so count at most the time since the declaration changed
	case r.appliedRevision < d.Revision:
		s.Condition, s.For = OutOfSync, min(outOfSyncFor, millis(now.Sub(d.Time)))
	default:
		s.Condition, s.For = OutOfSync, outOfSyncFor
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
func (s Observation) problem() string {
	text := s.Error
	switch {
	case s.Condition == Silent:
		return "the hive is not reporting"
	case s.Agent != "" && s.Error != "":
		text = s.Agent + ": " + s.Error
	case s.Condition == OutOfSync && s.Error == "" && s.Follows < s.Revision:
		return "the hive has not applied its latest declaration"
	case s.Reported != "":
		text = s.Agent + " is reported as " + string(s.Reported)
	case s.Agent != "":
		text = s.Agent + " does not have the declared config"
	}
	return strings.ToValidUTF8(wire.OneLine(truncate(text)), "")
}
