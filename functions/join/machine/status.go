package machine

import (
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Status is the reply of join.status: the state of a rack, with the fields that apply to that
// state. A rack is set up either by joining an existing cluster or by being initialized on its own.
// The flat layout is fixed by the API. Pointers to slices and maps distinguish "empty" from "not
// applicable in this state".
type Status struct {
	State             State            `json:"state"`
	Rack              string           `json:"rack"`
	ID                string           `json:"id,omitzero"`
	Message           string           `json:"message,omitzero"`
	Generation        uint64           `json:"generation,omitzero"`         // of the current network config
	WrittenGeneration uint64           `json:"written_generation,omitzero"` // last generation that every sled has written
	Missing           []wire.Baseboard `json:"missing,omitzero"`            // sleds that the rack is waiting for
	Problems          []sledProblem    `json:"problems,omitzero"`

	// Set in the states Reconfiguring (waiting for the coordinator) and Committing.
	RackID             string           `json:"rack_id,omitzero"`
	Epoch              uint64           `json:"epoch,omitzero"`
	LastCommittedEpoch *uint64          `json:"last_committed_epoch,omitzero"`
	Members            []wire.Baseboard `json:"members,omitzero"`
	Threshold          int              `json:"threshold,omitzero"` // shares needed to recover the secret

	// Set in the state Preparing.
	Config        *quorum.Configuration `json:"config,omitzero"`
	AckedPrepares *[]wire.Baseboard     `json:"acked_prepares,omitzero"`

	// Set in the state Committing.
	Acked *[]wire.Baseboard `json:"acked,omitzero"` // sleds that committed
	// CommitCrashTolerance is how many sleds beyond Threshold must commit this epoch before a later
	// epoch may replace it.
	CommitCrashTolerance *int               `json:"commit_crash_tolerance,omitzero"`
	TransientErrors      *map[string]string `json:"transient_errors,omitzero"` // Problems, keyed by sled
	FatalErrors          *map[string]string `json:"fatal_errors,omitzero"`     // always empty

	// Set from the state StartingAgents onward.
	Sleds []sledStatus `json:"sleds,omitzero"`

	// Set once the rack has joined.
	Change     *wire.RackChange  `json:"change,omitzero"` // membership or network change in progress
	LastChange *wire.RackChanged `json:"last_change,omitzero"`
	Expunged   []wire.Baseboard  `json:"expunged,omitempty"` // removed sleds that must still erase their rack state
}

// sledStatus describes one member and whether its agent has started.
type sledStatus struct {
	Baseboard  wire.Baseboard `json:"baseboard_id"`
	ID         string         `json:"sled_id"`
	Subnet     wire.Subnet    `json:"sled_subnet"`
	StartState startState     `json:"start_state"`
}

type startState struct {
	Type      string `json:"type"` // "in_progress" or "started"
	LastError string `json:"last_error,omitzero"`
}

// Describe builds the status of the named rack from its record. Status.State is r.VisibleState(),
// not r.State, which during a membership or network change is the step of that change.
func Describe(rack string, r *Record) Status {
	if !r.Exists() {
		return Status{State: Uninitialized, Rack: rack}
	}
	s := Status{
		State: r.VisibleState(), Rack: rack, ID: r.ID, Message: r.message(), Generation: r.CurrentGeneration(), WrittenGeneration: r.Written,
		Problems: r.Problems, LastChange: r.LastChange, Expunged: r.Expunged,
	}
	setQuorumFields := func() {
		s.RackID, s.Epoch, s.LastCommittedEpoch, s.Members = r.RackID, r.Epoch, r.LastCommitted, r.Peers
		s.Threshold = quorum.Threshold(len(r.Peers))
	}
	switch r.State {
	case Reconfiguring:
		setQuorumFields()
		s.Missing = []wire.Baseboard{*r.Coordinator}
	case Preparing:
		s.Config, s.AckedPrepares, s.Missing = r.Config, new(nonNil(r.Acked)), subtract(r.Peers, r.Acked)
	case Committing:
		setQuorumFields()
		s.Acked, s.CommitCrashTolerance = new(nonNil(r.Committed)), new(quorum.Tolerance(len(r.Peers)))
		transient := map[string]string{}
		for _, p := range r.Problems {
			transient[p.Baseboard.String()] = p.Problem
		}
		s.TransientErrors, s.FatalErrors = &transient, &map[string]string{}
		s.Missing = subtract(r.Peers, r.Committed)
	case ConfiguringNetwork, AwaitingConfirmation:
		s.Missing = subtract(r.Peers, r.Network)
	case Starting:
		s.Missing = r.Peers
	case Requested, StartingAgents, AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
	}
	for _, sled := range r.Sleds {
		line := sledStatus{sled.Baseboard, sled.ID, sled.Subnet, startState{Type: "started"}}
		if !sled.Started {
			line.StartState = startState{"in_progress", sled.LastError}
		}
		if !r.agentStarted(sled) && r.State == StartingAgents {
			s.Missing = append(s.Missing, sled.Baseboard)
		}
		s.Sleds = append(s.Sleds, line)
	}
	if r.Change != nil {
		return s.withChange(r)
	}
	return s
}

// withChange converts s into the status of a rack with a membership or network change in progress.
// Missing and Problems move into Change, and the fields of the states Reconfiguring, Preparing and
// Committing are dropped.
func (s Status) withChange(r *Record) Status {
	c := &wire.RackChange{
		Kind: r.Change.Kind, State: string(r.State), Generation: s.Generation, Members: r.Peers, Missing: nonNil(s.Missing),
		Problems: []wire.SledProblem{},
	}
	for _, p := range r.Problems {
		c.Problems = append(c.Problems, wire.SledProblem(p))
	}
	// If sleds that were removed earlier are rejoining, the change first waits for them to erase
	// their old state.
	if rejoining := r.rejoiningPeers(); len(rejoining) > 0 {
		c.Missing = rejoining
	}
	if t := r.trial(); t != nil {
		c.ConfirmBefore = &t.Before
	}
	return Status{
		State: r.VisibleState(), Rack: s.Rack, ID: s.ID, Message: s.Message, Generation: s.Generation, WrittenGeneration: s.WrittenGeneration,
		Sleds: s.Sleds, Change: c, LastChange: s.LastChange, Expunged: s.Expunged,
	}
}

// AddProblem appends one entry with the given text to s.Problems for each of the sleds.
func (s *Status) AddProblem(sleds []wire.Baseboard, problem string) {
	if len(sleds) > 0 {
		s.Problems = slices.Concat(s.Problems, problemForEach(sleds, "%s", problem))
	}
}

// message returns the problem of the rack as a whole, or "". An unfinished reset takes precedence,
// because it halts the rack without changing its state.
func (r *Record) message() string {
	if r.Resetting {
		return "the rack is being reset; repeat the reset until it is done, with force to skip sleds that do not respond"
	}
	return r.Message
}

// nonNil returns b, or an empty slice if b is nil, so that the JSON value is never null.
func nonNil(b []wire.Baseboard) []wire.Baseboard {
	if b == nil {
		return []wire.Baseboard{}
	}
	return b
}

// Operation returns the reply of join.operation, a coarse summary of the join or initialization.
func Operation(r *Record) wire.RackOperation {
	o := wire.RackOperation{ID: r.ID, Message: r.message()}
	switch {
	case !r.Exists():
		return wire.RackOperation{Status: wire.OperationUninitialized}
	case r.Kind == ByInitialize && r.State == Failed:
		o.Status = wire.OperationInitializationFailed
	case r.Kind == ByInitialize && r.VisibleState() == Initialized:
		o.Status = wire.OperationInitialized
	case r.Kind == ByInitialize:
		o.Status, o.Step = wire.OperationInitializing, string(r.State)
	case r.State == Failed:
		o.Status = wire.OperationJoinFailed
	case r.VisibleState() == Completed:
		o.Status = wire.OperationJoinCompleted
	default:
		o.Status, o.Step = wire.OperationJoinInProgress, string(r.VisibleState())
	}
	return o
}

// Unfinished returns the error for a join.complete request that timed out while waiting for the
// join. The error names the first sled that blocks the join, if any.
func (r *Record) Unfinished() error {
	e := wire.Errorf(wire.DeadlineExceeded, "completion is recorded, but the join is not done yet; retry the request")
	if len(r.Problems) > 0 {
		p := r.Problems[0]
		e = wire.Errorf(wire.DeadlineExceeded, "completion is recorded, but the join is blocked by %s: %s", p.Baseboard, p.Problem).
			With("problems", r.Problems)
	}
	return e.With("outcome", wire.Recorded)
}

// SledState returns the state that join.sleds shows for the sled with the identity id. A sled
// counts as a member only once it has committed an epoch.
func SledState(id wire.Identity) string {
	switch {
	case id.Started:
		return wire.SledStarted
	case id.CommittedEpoch != nil:
		return wire.SledMember
	case id.PreparedEpoch != nil:
		return wire.SledPrepared
	}
	return wire.SledFree
}
