package machine

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/internal/pacing"
	"muster/wire"
)

// Observation is the input of [Decide], besides the record. The caller must read the rollouts first,
// then the declarations, then the labels, and the record last. Every declaration then results from that
// record or an earlier one, and each write is conditional on the declaration's revision. A delayed
// write therefore never undoes a newer change.
type Observation struct {
	Name string // of the app
	// Hives holds at least the hives that are selected or have the agent, sorted by name.
	Hives    []Hive
	Rollouts map[string]wire.RolloutStatus // those of [App.Rollouts] that exist
	// LatestRestore is the ID of the latest restore from a backup, or "".
	LatestRestore string
	Now           time.Time
}

// Decision is the result of [Decide]. If Save or Delete is set, there are no requests.
type Decision struct {
	Save   *App
	Delete bool

	Rollouts []RolloutRequest
	Writes   []Write
	Runs     []RunRequest
	Recheck  time.Duration // when to decide again even if no record or label changes; 0 for never
}

// RolloutRequest is a request to the rollout function.
type RolloutRequest struct {
	Op, Name string
	Start    *wire.RolloutStart // the body of the op "start"
}

// Write changes the app's agent on a hive whose declaration is at IfRevision.
type Write struct {
	Hive       string
	IfRevision uint64
	Agent      wire.Agent
}

// Values of [Decision.Recheck].
const (
	recheckSoon  = 200 * time.Millisecond
	recheckLater = 2 * time.Second
)

// pass holds the state of one decision.
type pass struct {
	*App
	Observation
	good, candidate target
	slots           []Slot // what App.Slots should be
	selected        []*Hive
	pace            pacing.Pace
	decision        Decision
}

func newPass(a *App, o Observation) *pass {
	p := &pass{App: a, Observation: o, good: targetOf(a.Good)}
	if a.Candidate != nil {
		p.candidate = targetOf(&a.Candidate.Version)
	}
	p.pace, _ = pacing.Parse(startOf(a.Policy)) // Check has validated it
	p.slots = p.assignSlots()
	for i := range o.Hives {
		if p.isSelected(&o.Hives[i]) {
			p.selected = append(p.selected, &o.Hives[i])
		}
	}
	return p
}

// isSelected reports whether the app should run on the hive.
func (p *pass) isSelected(h *Hive) bool {
	return p.Select.Matches(h.Labels) && !h.Drained && !p.isHeldBack(h)
}

// hive returns the named hive, or nil if it neither has the labels nor the agent.
func (p *pass) hive(name string) *Hive {
	if i, found := slices.BinarySearchFunc(p.Hives, name, func(h Hive, name string) int { return strings.Compare(h.Name, name) }); found {
		return &p.Hives[i]
	}
	return nil
}

// Decide returns the next step for an app that exists. It does not modify a.
func Decide(a *App, o Observation) Decision {
	if a.Paused {
		return Decision{}
	}
	p, stored := newPass(a.Clone(), o), a.Encode()
	// Each step sees the record as it is stored, so that no request depends on an unsaved change.
	for _, step := range []func(){
		p.saveSlots, p.endRetired, p.learnRestore, p.followRuns, p.release, p.trackCandidate, p.followRollout, p.detectManualRollback, p.beginRollout, p.settle, p.tick,
	} {
		if step(); !bytes.Equal(p.Encode(), stored) {
			return Decision{Save: p.App}
		}
	}
	waiting, poll := p.writeHives(), p.pollRuns()
	switch d := &p.decision; {
	case p.Removed && len(d.Writes)+len(d.Runs) == 0 && !slices.ContainsFunc(p.Runs, Run.blocks) && len(p.Retired) == 0 && p.isSettled(o.Now) && !slices.ContainsFunc(p.Hives, func(h Hive) bool { return p.blocksRemoval(&h) }):
		return Decision{Delete: true}
	case len(d.Writes)+len(d.Rollouts) > 0 || p.Rollout != nil && (p.Rollout.CatchUp || p.Candidate.Failure == "" || p.Candidate.RollBack):
		d.Recheck = recheckSoon
	case waiting || slices.ContainsFunc(p.selected, p.mayRunUnseen) || p.Removed || p.Rollout != nil || p.Candidate.isLive() || p.isConverging() || len(p.Former)+len(p.Retired) > 0,
		slices.ContainsFunc(p.Slots, func(s Slot) bool { h := p.hive(s.Hive); return h == nil || !p.isSelected(h) || !h.runs() }) || len(p.Slots) > p.MaxHives:
		d.Recheck = recheckLater
	}
	for _, wait := range []time.Duration{poll, p.untilTick()} {
		if d := &p.decision; wait > 0 && (d.Recheck == 0 || wait < d.Recheck) {
			d.Recheck = wait
		}
	}
	return p.decision
}

// learnRestore gives the ID of the latest restore to an app that was created after it. The hives may
// be holding the agents of an app of the same name that the backup lacks.
func (p *pass) learnRestore() {
	if p.Restore == "" && p.LatestRestore != "" {
		p.setRestore(p.LatestRestore)
	}
}

// mayRunUnseen reports whether the hive may be running the agent, although a restore has left it undeclared.
func (p *pass) mayRunUnseen(h *Hive) bool {
	return p.LatestRestore != "" && h.State == "" && h.Sync == fleet.Silent
}

// trackCandidate records whether the candidate is healthy on a hive. A silent hive changes nothing.
func (p *pass) trackCandidate() {
	if c := p.Candidate; c != nil {
		c.Serves = slices.ContainsFunc(p.Hives, func(h Hive) bool {
			isHealthy := h.Sync == fleet.InSync && h.InSyncFor >= p.pace.HealthyFor
			return h.State == wire.Up && p.candidate.isOn(&h) && (isHealthy || c.Serves && h.Up)
		})
	}
}

// settle completes the prune and the catch-up, and drops the former selectors that no hive needs.
func (p *pass) settle() {
	if p.Removed || p.Rollout != nil {
		return
	}
	if p.Prune && p.Candidate == nil && p.pruneBlocker() == "" {
		p.Former, p.Prune = nil, false
		p.record(p.Now, "", "unselected hives pruned")
	}
	if !p.isSettled(p.Now) {
		return
	}
	p.narrowCatchUp()
	p.Former = slices.DeleteFunc(p.Former, func(former Selector) bool {
		// A hive whose labels are unknown may be one of the former selector's.
		return !slices.ContainsFunc(p.Hives, func(h Hive) bool {
			return h.Unreadable || p.isUnselected(&h) && (h.Labels == nil || former.Matches(h.Labels))
		})
	})
	p.Prune = p.Prune && len(p.Former) > 0
}

// pruneBlocker returns what a prune is waiting for, or "" if every selected hive that should run the
// app has been healthy for long enough.
func (p *pass) pruneBlocker() string {
	if h := p.maybeSelected(); h != nil {
		return h.Name
	}
	blocker := "a selected hive"
	for _, h := range p.selected {
		switch {
		case h.Unreadable, h.needsJoin(), h.State == wire.Up && (p.mustCatchUp(h) || h.Sync != fleet.InSync || h.InSyncFor < p.pace.HealthyFor):
			return h.Name
		case h.State == wire.Up:
			blocker = ""
		}
	}
	return blocker
}

// maybeSelected returns the first hive whose labels are unreadable, or nil.
func (p *pass) maybeSelected() *Hive {
	if i := slices.IndexFunc(p.Hives, func(h Hive) bool { return h.LabelsUnreadable }); i >= 0 {
		return &p.Hives[i]
	}
	return nil
}

// blocksRemoval reports whether the agent of a removed app may still be running on the hive.
func (p *pass) blocksRemoval(h *Hive) bool {
	return h.isStopping() || h.Unreadable && p.Select.Matches(h.Labels)
}

// isUnselected reports whether the app has started the hive's agent, and the selector does not match.
func (p *pass) isUnselected(h *Hive) bool {
	return h.Stamped && !h.Stopped && h.runs() && !p.Select.Matches(h.Labels)
}

// mustStop reports whether the hive's agent must be set offline now.
func (p *pass) mustStop(h *Hive) bool {
	if p.Removed {
		return h.runs() && (h.Stamped || p.Good != nil && p.Select.Matches(h.Labels))
	}
	if h.Drained {
		return h.Stamped && !h.Stopped && h.runs()
	}
	return p.isUnselected(h) && h.Labels != nil && !slices.ContainsFunc(p.Former, func(s Selector) bool { return s.Matches(h.Labels) })
}

// Patches of an agent's stamp.
const (
	markStopped     wire.Config = `{"` + agentconfig.AppField + `":{"stopped":true}}`
	clearStopped    wire.Config = `{"` + agentconfig.AppField + `":{"stopped":null,"unselected":null}}`
	markUnselected  wire.Config = `{"` + agentconfig.AppField + `":{"unselected":true}}`
	clearUnselected wire.Config = `{"` + agentconfig.AppField + `":{"unselected":null}}`
)

// adopted is the config of version 0. The runner rejects it, because it has no command, and so keeps
// the process that it has. A rollout then replaces that within its failure budget.
const adopted wire.Config = `{"` + agentconfig.AppField + `":{}}`

// writeHives adds the changes that need no health gate: they stop an agent, or affect none that is up.
// It reports whether a hive is waiting for an upgrade.
func (p *pass) writeHives() (waiting bool) {
	write := func(h *Hive, agent wire.Agent) {
		p.decision.Writes = append(p.decision.Writes, Write{h.Name, h.Revision, agent})
	}
	for i := range p.Hives {
		if h := &p.Hives[i]; p.mustStop(h) {
			write(h, wire.Agent{State: wire.Offline, Patch: markStopped})
		} else if p.Good == nil && p.Rollout != nil && h.Stopped && h.State == wire.Offline && !h.Unselected && !p.isSelected(h) {
			write(h, wire.Agent{Patch: markUnselected}) // or the first rollout would start it
		}
	}
	var good wire.Config
	if p.Good != nil { // without the ID, a hive that holds its agent after a restore waits for a rollout
		good = withRestore(p.Good.Config, "")
	}
	for _, h := range p.selected {
		behind := p.Rollout == nil && !p.Candidate.isLive() && h.State != wire.Up && p.mustCatchUp(h)
		switch {
		case p.Removed, p.mayRunUnseen(h):
		case h.mustAdopt():
			write(h, wire.Agent{State: wire.Up, Config: adopted})
		case p.Good == nil:
			// A rollout changes only declared agents, and its rollback reverts them to this entry.
			if h.isOpen() && h.State == "" && p.Candidate.isLive() && (p.Rollout == nil || !p.Rollout.Started) {
				write(h, wire.Agent{State: wire.Offline, Config: markStopped})
			} else if h.isOpen() && h.Unselected {
				write(h, wire.Agent{Patch: clearUnselected})
			}
		case !h.needsJoin() && !behind:
		case p.good.missing(h) != nil, p.good.schedule != "" && !h.HasReport: // an older hive would keep the command running
			waiting = true
		case behind:
			write(h, wire.Agent{Config: good})
		case h.State != "" && h.State != wire.Offline: // started by hand while it was not selected
			write(h, wire.Agent{Patch: clearStopped})
		case h.Edited && p.good.isOn(h):
			write(h, wire.Agent{State: wire.Up, Patch: clearStopped})
		default:
			write(h, wire.Agent{State: wire.Up, Config: good})
		}
	}
	return waiting
}
