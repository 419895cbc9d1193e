package machine

import (
	"cmp"
	"hash/fnv"
	"math"
	"slices"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/insync"
	"muster/wire"
)

// Condition is how a hive is by the rollout's agents alone.
type Condition uint8

// Conditions.
const (
	Silent Condition = iota + 1
	Off
	InSync
)

// Sight is what a driver sees of a hive now.
type Sight struct {
	Revision uint64 // of its declaration; 0 for none
	Has      bool   // the agents are declared as the rollout wants them
	Barred   Reason // why the declaration cannot take the change
	Idle     bool   // an agent whose state the plan keeps is not up, so its health says nothing of the change

	Condition Condition
	WasOff    bool   // it is silent, and was off by its last report
	For       Millis // by the report's since; Untold without
	Follows   uint64 // the revision that the report is of
	Age       Millis // of the report
	CheckAge  Millis // how old the oldest passed check of the agents was when the report was made

	Agent    string     // the first one that is off,
	Reported wire.State // its state, if that is the wrong one,
	Error    string     // and what the hive says of it

	knowsFeatures bool   // the hive has a readable report
	features      string // see [Reported]
}

// supports reports whether the hive has every feature of a comma-separated list. A hive that never
// reported is assumed to be new enough.
func (s *Sight) supports(needs string) bool {
	if needs == "" || !s.knowsFeatures {
		return true
	}
	for feature := range strings.SplitSeq(needs, ",") {
		if !slices.Contains(strings.Split(s.features, ","), feature) {
			return false
		}
	}
	return true
}

// Untold is the time of a hive whose report does not tell since when.
const Untold Millis = -1

const forever Millis = math.MaxInt64

// Lens shows hives by the agents of a plan, in order of name.
type Lens []wanted

type wanted struct {
	name, value       string
	state             wire.State // "" to keep the declared one
	keepConfig, patch bool
}

// Lens makes that of a plan.
func (p *Plan) Lens() (l Lens) {
	for _, name := range p.names() {
		a := p.Agents[name]
		l = append(l, wanted{name, agentconfig.Canonical(a.Config).Hash(), a.State, a.Config == "", a.Patch != ""})
	}
	return l
}

func (l Lens) patches() bool { return slices.ContainsFunc(l, func(w wanted) bool { return w.patch }) }

// fingerprint identifies the configs of the patched agents in a declaration. The result of a patch
// differs from hive to hive, so each hive stores the fingerprint that it should have.
func (l Lens) fingerprint(d Declared) uint64 {
	h := fnv.New64a()
	for _, want := range l {
		if is, _ := d.agents.Seek(want.name); want.patch {
			h.Write([]byte(cmp.Or(is.CanonicalHash, is.ConfigHash) + ","))
		}
	}
	return h.Sum64()
}

// Observe is [Lens.See] for a hive of a rollout. It also compares the results of patches.
func (l Lens) Observe(h *Hive, d *Stored[Declared], r *Stored[Reported], now time.Time) Sight {
	s := l.See(d, r, now)
	s.Has = s.Has && (!l.patches() || l.fingerprint(d.Value) == h.Want)
	return s
}

// See puts a hive's declaration beside its report.
func (l Lens) See(d *Stored[Declared], r *Stored[Reported], now time.Time) Sight {
	age := now.Sub(r.Time)
	s := Sight{Revision: d.Revision, Has: true, For: Untold, Follows: r.Value.follows, Age: millis(age)}
	s.knowsFeatures, s.features = r.Revision != 0 && !r.Unreadable, r.Value.features
	wishes := d.Value.agents
	for _, want := range l {
		is, declared := wishes.Seek(want.name)
		s.Has = s.Has && declared && is.State == cmp.Or(want.state, is.State) && (want.keepConfig || cmp.Or(is.CanonicalHash, is.ConfigHash) == want.value)
		s.Idle = s.Idle || want.state == "" && is.State != wire.Up
		switch {
		case d.Unreadable, declared && is.State == "":
			s.Barred = Unreadable
		case is.State == wire.Destroyed && want.state != is.State:
			s.Barred = cmp.Or(s.Barred, Destroyed)
		case !declared && want.state == "":
			s.Barred = cmp.Or(s.Barred, Undeclared)
		}
	}
	if r.Unreadable {
		s.Condition, s.Error = Off, "its report cannot be read"
	} else {
		l.compare(&s, d, &r.Value, now)
	}
	if (insync.Hive{HasReport: r.Revision != 0, Age: age}).Check() == insync.Silent {
		s.Condition, s.For, s.WasOff = Silent, Untold, r.Revision != 0 && s.Condition == Off
	}
	return s
}

// compare has a hive in sync for as long as its last agent is, and off for as long as its first. An agent that is not declared yet is
// as it should be.
func (l Lens) compare(s *Sight, d *Stored[Declared], r *Reported, now time.Time) {
	inSync, off := forever, Untold
	// The caller judges the report's age, because it also needs to know what a stale report said.
	hive := insync.Hive{Revision: d.Revision, HasReport: true, Follows: r.follows, Problem: r.problem}
	wishes, reports := d.Value.agents, r.agents
	for _, want := range l {
		is, declared := wishes.Seek(want.name)
		if !declared {
			continue
		}
		got, listed := reports.Seek(want.name)
		lasts := Untold
		if listed && Millis(got.StateAge) != Untold {
			lasts = Millis(got.StateAge) + s.Age
		}
		cause := hive.Agent(is.Declared, got.Reported)
		if cause == insync.OK {
			inSync, s.CheckAge = min(inSync, lasts), max(s.CheckAge, Millis(got.CheckAge))
			continue
		}
		if off = max(off, lasts); s.Agent != "" {
			continue
		}
		s.Agent, s.Error = want.name, got.Error
		if state := hive.State(is.Declared, got.Reported); state != is.State {
			s.Reported = state
		}
		if cause == insync.HiveProblem {
			s.Error = r.problem
		}
	}
	switch {
	case s.Agent == "":
		s.Condition, s.For = InSync, inSync
	case r.follows < d.Revision: // its state was right until something else was declared
		s.Condition, s.For = Off, min(off, millis(now.Sub(d.Time)))
	default:
		s.Condition, s.For = Off, off
	}
}

func millis(d time.Duration) Millis { return Millis(max(d.Milliseconds(), 0)) }

// maxTrouble is how many bytes are kept of what a hive says.
const maxTrouble = 200

// trouble is what is wrong, in words.
func (s Sight) trouble() string {
	text := s.Error
	switch {
	case s.Condition == Silent:
		return "it does not report"
	case s.Agent != "" && s.Error != "":
		text = s.Agent + ": " + s.Error
	case s.Condition == Off && s.Error == "" && s.Follows < s.Revision:
		return "it has not taken up its declaration"
	case s.Reported != "":
		text = s.Agent + " is reported as " + string(s.Reported)
	case s.Agent != "":
		text = s.Agent + " is not reported with its config"
	}
	return strings.ToValidUTF8(wire.OneLine(truncate(text)), "")
}
