package machine

import (
	"time"

	"muster/wire"
)

// Trial is a network config that is not confirmed. The record's Accepted stays the last one that is.
type Trial struct {
	Generation uint64    `json:"generation"`
	Since      time.Time `json:"since"`
	Before     time.Time `json:"confirm_before"`
}

func (r *Record) trial() *Trial {
	if r.Change == nil {
		return nil
	}
	return r.Change.Trial
}

// InForce is the generation that sleds are to have now.
func (r *Record) InForce() uint64 {
	if t := r.trial(); t != nil {
		return t.Generation
	}
	return r.Accepted
}

// Highest is the highest generation that was ever used.
func (r *Record) Highest() uint64 { return max(r.Accepted, r.Tried) }

// Astray tells whether a sled has the config of a trial that is over.
func (r *Record) Astray(id *wire.Identity) bool {
	return r.Change == nil && id.NetworkGeneration > r.Accepted && id.NetworkGeneration <= r.Tried
}

// Expire ends a trial whose time is up. Sleds are not told: each goes back by itself.
func (r *Record) Expire(now time.Time) (changed bool) {
	t := r.trial()
	if t == nil || now.Before(t.Before) {
		return false
	}
	if r.close(wire.OutcomeWentBack, t.Before); r.Written < r.Accepted { // the trial had come before all had that
		r.spread(nil)
	}
	return true
}

// At is what the record is at a time, whether a driver has written that or not.
func (r *Record) At(now time.Time) *Record {
	if r.trial() != nil {
		r = r.Clone()
		r.Expire(now)
	}
	return r
}

// AtMost shortens a wait that would outlast the trial.
func (r *Record) AtMost(wait time.Duration, now time.Time) time.Duration {
	if t := r.trial(); t != nil {
		return min(wait, max(t.Before.Sub(now), pollFirst))
	}
	return wait
}

// spread begins to bring a trial to all sleds; without one, the accepted config.
func (r *Record) spread(t *Trial) {
	r.open(Change{Kind: wire.ChangeNetwork, Trial: t}, ConfiguringNetwork)
}

// Unconfigurable tells why a rack takes no network config now, nil if it does.
func (r *Record) Unconfigurable() error {
	if err := r.Unchangeable(); err != nil || !r.changes(wire.ChangeMembers) {
		return err
	}
	return wire.Errorf(wire.ChangeInProgress, "the rack's members are changing; its status says what that waits for")
}

// Configure takes a config that is stored under a generation, 0 for the one in force in base. It is on trial for a time, unless that is 0.
func (r *Record) Configure(base *Record, generation uint64, within time.Duration, now time.Time) (bool, error) {
	return r.ask(now, func(r *Record) (bool, error) {
		if err := r.Unconfigurable(); err != nil {
			return false, err
		}
		switch {
		case r.RackID != base.RackID || r.Epoch != base.Epoch || r.InForce() != base.InForce() || r.Highest() != base.Highest():
			return false, ErrMoved
		case generation == 0 && within == 0:
			return r.Confirm(r.InForce(), now)
		case generation == 0:
			return false, nil
		case within == 0:
			r.Accepted = generation
			r.spread(nil)
		default:
			r.Tried = generation
			r.spread(&Trial{generation, now.UTC(), now.Add(within).UTC()})
		}
		return true, nil
	})
}

// Confirm takes the confirmation of a generation.
func (r *Record) Confirm(generation uint64, now time.Time) (bool, error) {
	return r.ask(now, func(r *Record) (bool, error) {
		why := "is not on trial any more: its time was up, or another took its place"
		switch {
		case generation == r.Accepted:
			return false, nil
		case generation == r.InForce():
			r.Accepted = generation
			r.spread(nil)
			return true, nil
		case generation > r.Highest():
			why = "was never on trial"
		}
		return false, wire.Errorf(wire.StaleGeneration, "generation %d %s; %d is in force", generation, why, r.InForce()).With("generation", r.InForce())
	})
}

// OnTrial is the body of a network op that is made for each sled, once that has told its clock.
type OnTrial struct {
	wire.SledNetworkConfig

	Back  wire.RackNetwork
	trial Trial
}

const cannotGoBack = "is of a release that cannot go back from a trial"

// For makes the request. now is a time after the sled has read its clock, so that its trial never ends later than the record's.
func (t OnTrial) For(id *wire.Identity, now time.Time) (wire.SledNetworkConfig, *wire.Error) {
	n := t.SledNetworkConfig
	if id.Clock == nil {
		return n, wire.Errorf(wire.InvalidRequest, "it %s, and gets the config once it is confirmed", cannotGoBack)
	}
	until := *id.Clock
	until.MS += min(t.trial.Before.Sub(now), t.trial.Before.Sub(t.trial.Since)).Milliseconds() // this replica's clock may be behind
	n.Trial = &wire.SledTrial{Until: until, Back: t.Back}
	return n, nil
}

// Untriable refuses a trial when members have answered without their clock.
func Untriable(answers []Answer) error {
	var old []wire.Baseboard
	for _, a := range answers {
		if a.Identity != nil && a.Identity.Clock == nil {
			old = append(old, a.From)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return wire.Invalid("confirm_within", `sled %v %s; upgrade it, or do without a trial by "confirm_within":"0s"`, old[0], cannotGoBack).With("sleds", old)
}
