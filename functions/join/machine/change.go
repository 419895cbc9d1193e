package machine

import (
	"slices"
	"time"

	"muster/wire"
)

// Change is what is under way in a rack that has joined. It passes through the states of a join, by the same steps: so here the record's
// State is the change's. In what is stored and shown the rack stays at its end, and the change has a state of its own.
//
// Its lists and its trial are replaced, never changed in place.
type Change struct {
	Kind  string `json:"kind"`
	State State  `json:"state"` // only as stored

	Former  []wire.Baseboard `json:"former,omitzero"`  // the members before it
	Holders []wire.Baseboard `json:"holders,omitzero"` // those of the last committed epoch
	Bound   bool             `json:"bound,omitzero"`   // that is one of its own: it cannot be called off
	Started []wire.Baseboard `json:"started,omitzero"` // have acked their start since; any may have lost its store before

	Trial *Trial `json:"trial,omitzero"`
}

func (c *Change) valid() bool {
	switch c.Kind {
	case wire.ChangeMembers:
		return c.Trial == nil &&
			slices.Contains([]State{Requested, Starting, Reconfiguring, Preparing, Committing, StartingAgents, ConfiguringNetwork}, c.State)
	case wire.ChangeNetwork:
		return c.State == ConfiguringNetwork || c.State == AwaitingConfirmation && c.Trial != nil
	}
	return false
}

// end is the state of the rack once it has joined.
func (r *Record) end() State {
	if r.Kind == ByInitialize {
		return Initialized
	}
	return Completed
}

// Shown is the state of the rack itself.
func (r *Record) Shown() State {
	if r.Change != nil {
		return r.end()
	}
	if r.Completing() {
		return AwaitingCompletion
	}
	return r.State
}

// Completing reports whether the sleds are being verified a last time, after complete was called on
// a rack in AwaitingCompletion. That repeats the steps of ConfiguringNetwork, so State has that
// value in memory. The stored and shown state remains AwaitingCompletion: it must not go back.
func (r *Record) Completing() bool {
	return r.State == ConfiguringNetwork && r.Change == nil && r.Sealed && r.Written == r.Accepted
}

// Joined tells whether the rack is completed or initialized.
func (r *Record) Joined() bool { return r.Shown() == r.end() }

// Doing names the change and its state, "" for none.
func (r *Record) Doing() string {
	if r.Change == nil {
		return ""
	}
	return r.Change.Kind + ":" + string(r.State)
}

func (r *Record) changes(kind string) bool { return r.Change != nil && r.Change.Kind == kind }

// Unchangeable tells why a rack takes no change at all, nil if it does.
func (r *Record) Unchangeable() error {
	switch {
	case !r.Exists():
		return wire.Errorf(wire.RackNotFound, "nothing is known of this rack")
	case r.Resetting, r.State == Failed:
		return Refusal(r, r.Kind, r.RackSubnet, false)
	case !r.Joined() || r.LastCommitted == nil:
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack has not joined yet; until it is completed, correct it with start")
	}
	return nil
}

// ask applies an operator's request to what the record is at a time. One that is refused, or changes nothing, leaves it as it was.
func (r *Record) ask(now time.Time, request func(*Record) (bool, error)) (bool, error) {
	if err := r.Unchangeable(); err != nil {
		return false, err
	}
	next := r.At(now).Clone()
	changed, err := request(next)
	if changed {
		*r = *next
	}
	return changed, err
}

// open begins a change, in place of any other. Answers to what was asked before count no more.
func (r *Record) open(c Change, state State) {
	r.Change, r.State, r.Network, r.Problems = &c, state, nil, nil
	r.Turn++
}

// close ends the change.
func (r *Record) close(outcome string, now time.Time) {
	last := &wire.RackChanged{Kind: r.Change.Kind, Outcome: outcome, Generation: r.InForce(), Time: now.UTC()}
	if r.changes(wire.ChangeMembers) {
		last.Added, last.Removed = missing(r.Peers, r.Change.Former), missing(r.Change.Former, r.Peers)
		if len(last.Added)+len(last.Removed) == 0 {
			last.Outcome = wire.OutcomeCalledOff
		}
	}
	r.Change, r.LastChange, r.State, r.Problems = nil, last, r.end(), nil
}

// planChange is what a change asks beside, or in place of, what a join does in its state.
func (r *Record) planChange(age time.Duration) []Ask {
	asks := r.plan(age)
	switch back := r.returning(); {
	case len(back) > 0:
		return r.Dismiss(back)
	case r.State == Reconfiguring && r.Told && r.heldUp(age): // the coordinator does not say whose shares it waits for
		return append(asks, Each(missing(r.Holders(), []wire.Baseboard{*r.Coordinator}), wire.SledIdentity, nil)...)
	case r.State == StartingAgents:
		return append(asks, r.Dismiss(r.Expunged)...)
	case r.trial() != nil:
		for i, a := range asks {
			asks[i].Body = OnTrial{a.Body.(wire.SledNetworkConfig), wire.RackNetwork{Generation: r.Accepted}, *r.trial()}
		}
	}
	return asks
}

// reconfigured takes acks of the network config, with which every change ends.
func (r *Record) reconfigured(answers []Answer, now time.Time) {
	for _, a := range answers {
		switch from := []wire.Baseboard{a.From}; {
		case a.Err == nil:
			r.Network = both(r.Peers, either(r.Network, from))
		case !a.Silent:
			r.Network = missing(r.Network, from)
		}
	}
	switch {
	case len(r.Network) < len(r.Peers):
	case r.trial() != nil:
		r.State = AwaitingConfirmation
	default:
		r.Written = r.Accepted
		r.close(wire.OutcomeDone, now)
	}
}
