package machine

import (
	"slices"
	"time"

	"muster/wire"
)

// Change is a membership or network change in progress on a rack that has already joined the
// cluster, or was initialized on its own. A change reuses the states and steps of a join, so in
// memory Record.State holds the progress of the change. In the stored record and in the status, the
// rack remains in its final state and the change has a separate state.
//
// Copies of a record share the slices and the Trial, so replace them instead of modifying them.
type Change struct {
	Kind  string `json:"kind"`  // wire.ChangeMembers or wire.ChangeNetwork
	State State  `json:"state"` // set only in the encoded record

	Former  []wire.Baseboard `json:"former,omitzero"`  // member sleds before the change
	Holders []wire.Baseboard `json:"holders,omitzero"` // sleds given a key share in the last committed epoch
	Bound   bool             `json:"bound,omitzero"`   // this change committed an epoch and can no longer be canceled
	Reshare bool             `json:"reshare,omitzero"` // the change deals new shares on purpose, so it is not canceled if the members stay
	// Sleds that acked a request to start their agent after this change committed an epoch. Earlier
	// acks do not count, because the sled may have lost its data since.
	Started []wire.Baseboard `json:"started,omitzero"`

	Trial *Trial `json:"trial,omitzero"` // set while a network config awaits the operator's confirmation
}

// valid reports whether a decoded change has a known kind and a state that fits the kind.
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

// finalState returns the state in which the rack's join or initialization ends.
func (r *Record) finalState() State {
	if r.Kind == ByInitialize {
		return Initialized
	}
	return Completed
}

// VisibleState returns the externally visible state of the rack. It differs from r.State during a change
// and while Completing is true.
func (r *Record) VisibleState() State {
	if r.Change != nil {
		return r.finalState()
	}
	if r.Completing() {
		return AwaitingCompletion
	}
	return r.State
}

// Completing reports whether the sleds are being verified one last time, after the operator's
// complete request, which sets r.Sealed, reached a rack in AwaitingCompletion. The verification
// repeats the steps of ConfiguringNetwork, so State has that value in memory. The stored and
// visible state remains AwaitingCompletion, so that users never see the join return to an earlier
// state.
func (r *Record) Completing() bool {
	return r.State == ConfiguringNetwork && r.Change == nil && r.Sealed && r.Written == r.Accepted
}

// Joined reports whether the rack is completed or initialized.
func (r *Record) Joined() bool { return r.VisibleState() == r.finalState() }

// ChangeInProgress returns "kind:state" of the change in progress, or "" if there is none.
func (r *Record) ChangeInProgress() string {
	if r.Change == nil {
		return ""
	}
	return r.Change.Kind + ":" + string(r.State)
}

func (r *Record) isChanging(kind string) bool { return r.Change != nil && r.Change.Kind == kind }

// Unchangeable returns the reason why the rack currently accepts no change of any kind, or nil.
func (r *Record) Unchangeable() error {
	switch {
	case !r.Exists():
		return wire.Errorf(wire.RackNotFound, "the rack does not exist")
	case r.Resetting, r.State == Failed:
		return Refusal(r, r.Kind, r.RackSubnet, false) // the error that a start request with different settings would get
	case !r.Joined() || r.LastCommitted == nil: // no epoch is committed
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack has not joined yet; until it is completed, use start to change its sleds or network")
	}
	return nil
}

// applyRequest runs an operator's request, unless the rack is Unchangeable. It passes request a
// copy of r, after expiring any trial that is overdue at now. request returns whether it changed
// the copy, and only then does the copy replace r. applyRequest returns the results of request.
func (r *Record) applyRequest(now time.Time, request func(*Record) (bool, error)) (bool, error) {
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

// beginChange starts a change, replacing any change in progress. It increments Turn, so that
// ApplyReplies discards replies to requests that were sent before.
func (r *Record) beginChange(c Change, state State) {
	r.Change, r.State, r.Network, r.Problems = &c, state, nil, nil
	r.Turn++
}

// endChange ends the change and stores its outcome in r.LastChange. A membership change that ends
// with the original members counts as canceled, unless that was its purpose.
func (r *Record) endChange(outcome string, now time.Time) {
	last := &wire.RackChanged{Kind: r.Change.Kind, Outcome: outcome, Generation: r.CurrentGeneration(), Time: now.UTC()}
	if r.isChanging(wire.ChangeMembers) {
		last.Added, last.Removed = subtract(r.Peers, r.Change.Former), subtract(r.Change.Former, r.Peers)
		if len(last.Added)+len(last.Removed) == 0 && !r.Change.Reshare {
			last.Outcome = wire.OutcomeCalledOff
		}
	}
	r.Change, r.LastChange, r.State, r.Problems = nil, last, r.finalState(), nil
}

// planChange returns the requests to send to sleds during a change: those of a join in the same
// state, with adjustments. A peer that was removed earlier must erase its old state before anything
// else happens. unchangedFor is how long the record has been unchanged.
func (r *Record) planChange(unchangedFor time.Duration) []SledRequest {
	requests := r.planState(unchangedFor)
	switch rejoining := r.rejoiningPeers(); {
	case len(rejoining) > 0:
		return r.ResetRequests(rejoining)
	// The coordinator has accepted the epoch, but does not report whose old shares it is waiting
	// for. Probe the other holders of old shares to find the unreachable ones.
	case r.State == Reconfiguring && r.Told && r.shouldProbeMembers(unchangedFor):
		return append(requests, Each(subtract(r.Holders(), []wire.Baseboard{*r.Coordinator}), wire.SledIdentity, nil)...)
	// The new members have committed, so removed sleds may erase their shares.
	case r.State == StartingAgents:
		return append(requests, r.ResetRequests(r.Expunged)...)
	case r.trial() != nil: // add the trial's deadline and the generation to roll back to
		for i, a := range requests {
			requests[i].Body = OnTrial{a.Body.(wire.SledNetworkConfig), wire.RackNetwork{Generation: r.Accepted}, *r.trial()}
		}
	}
	return requests
}

// applyChangeNetworkReplies records in r.Network which peers wrote the network config, the last
// step of every change. Once all have, the change ends or, if the config is on trial, waits for
// confirmation.
func (r *Record) applyChangeNetworkReplies(replies []SledReply, now time.Time) {
	for _, a := range replies {
		switch from := []wire.Baseboard{a.From}; {
		case a.Err == nil:
			r.Network = intersect(r.Peers, union(r.Network, from))
		case !a.Silent: // an error reply; no reply at all leaves an earlier ack valid
			r.Network = subtract(r.Network, from)
		}
	}
	switch {
	case len(r.Network) < len(r.Peers):
	case r.trial() != nil:
		r.State = AwaitingConfirmation
	default:
		r.Written = r.Accepted
		r.endChange(wire.OutcomeDone, now)
	}
}
