package machine

import (
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Status is the reply of join.status: a rack's state with what belongs to it, flat, as in the join API that it speaks.
type Status struct {
	State             State            `json:"state"`
	Rack              string           `json:"rack"`
	ID                string           `json:"id,omitzero"`
	Message           string           `json:"message,omitzero"`
	Generation        uint64           `json:"generation,omitzero"`
	WrittenGeneration uint64           `json:"written_generation,omitzero"`
	Missing           []wire.Baseboard `json:"missing,omitzero"` // are awaited
	Problems          []sledProblem    `json:"problems,omitzero"`

	// of trust_quorum_reconfigure and trust_quorum_committing
	RackID             string           `json:"rack_id,omitzero"`
	Epoch              uint64           `json:"epoch,omitzero"`
	LastCommittedEpoch *uint64          `json:"last_committed_epoch,omitzero"`
	Members            []wire.Baseboard `json:"members,omitzero"`
	Threshold          int              `json:"threshold,omitzero"`

	// of trust_quorum_preparing
	Config        *quorum.Configuration `json:"config,omitzero"`
	AckedPrepares *[]wire.Baseboard     `json:"acked_prepares,omitzero"`

	// of trust_quorum_committing
	Acked                *[]wire.Baseboard  `json:"acked,omitzero"`
	CommitCrashTolerance *int               `json:"commit_crash_tolerance,omitzero"`
	TransientErrors      *map[string]string `json:"transient_errors,omitzero"`
	FatalErrors          *map[string]string `json:"fatal_errors,omitzero"`

	// from start_sled_agents on
	Sleds []sledStatus `json:"sleds,omitzero"`

	// of a rack that has joined
	Change     *wire.RackChange  `json:"change,omitzero"`
	LastChange *wire.RackChanged `json:"last_change,omitzero"`
	Expunged   []wire.Baseboard  `json:"expunged,omitempty"`
}

// sledStatus is how one sled's agent is doing.
type sledStatus struct {
	Baseboard  wire.Baseboard `json:"baseboard_id"`
	ID         string         `json:"sled_id"`
	Subnet     wire.Subnet    `json:"sled_subnet"`
	StartState startState     `json:"start_state"`
}

type startState struct {
	Type      string `json:"type"` // in_progress, started
	LastError string `json:"last_error,omitzero"`
}

// Describe makes the status of a rack.
func Describe(rack string, r *Record) Status {
	if !r.Exists() {
		return Status{State: Uninitialized, Rack: rack}
	}
	s := Status{
		State: r.Shown(), Rack: rack, ID: r.ID, Message: r.message(), Generation: r.InForce(), WrittenGeneration: r.Written,
		Problems: r.Problems, LastChange: r.LastChange, Expunged: r.Expunged,
	}
	members := func() {
		s.RackID, s.Epoch, s.LastCommittedEpoch, s.Members = r.RackID, r.Epoch, r.LastCommitted, r.Peers
		s.Threshold = quorum.Threshold(len(r.Peers))
	}
	switch r.State {
	case Reconfiguring:
		members()
		s.Missing = []wire.Baseboard{*r.Coordinator}
	case Preparing:
		acked := present(r.Acked)
		s.Config, s.AckedPrepares, s.Missing = r.Config, &acked, missing(r.Peers, r.Acked)
	case Committing:
		members()
		acked, tolerance := present(r.Committed), quorum.Tolerance(len(r.Peers))
		transient, fatal := map[string]string{}, map[string]string{}
		for _, p := range r.Problems {
			transient[p.Baseboard.String()] = p.Problem
		}
		s.Acked, s.CommitCrashTolerance, s.TransientErrors, s.FatalErrors = &acked, &tolerance, &transient, &fatal
		s.Missing = missing(r.Peers, r.Committed)
	case ConfiguringNetwork, AwaitingConfirmation:
		s.Missing = missing(r.Peers, r.Network)
	case Starting:
		s.Missing = r.Peers
	case Requested, StartingAgents, AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
	}
	for _, sled := range r.Sleds {
		line := sledStatus{sled.Baseboard, sled.ID, sled.Subnet, startState{Type: "started"}}
		if !sled.Started {
			line.StartState = startState{"in_progress", sled.LastError}
		}
		if !r.started(sled) && (r.Change == nil || r.State == StartingAgents) {
			s.Missing = append(s.Missing, sled.Baseboard)
		}
		s.Sleds = append(s.Sleds, line)
	}
	if r.Change != nil {
		return s.ofChange(r)
	}
	return s
}

// ofChange is the status of a rack that has joined, with how far its change is.
func (s Status) ofChange(r *Record) Status {
	c := &wire.RackChange{
		Kind: r.Change.Kind, State: string(r.State), Generation: s.Generation, Members: r.Peers, Missing: present(s.Missing),
		Problems: []wire.SledProblem{},
	}
	for _, p := range r.Problems {
		c.Problems = append(c.Problems, wire.SledProblem(p))
	}
	if back := r.returning(); len(back) > 0 {
		c.Missing = back
	}
	if t := r.trial(); t != nil {
		c.ConfirmBefore = &t.Before
	}
	return Status{
		State: r.Shown(), Rack: s.Rack, ID: s.ID, Message: s.Message, Generation: s.Generation, WrittenGeneration: s.WrittenGeneration,
		Sleds: s.Sleds, Change: c, LastChange: s.LastChange, Expunged: s.Expunged,
	}
}

// Say adds to a status what stands against sleds.
func (s *Status) Say(sleds []wire.Baseboard, problem string) {
	if len(sleds) > 0 {
		s.Problems = slices.Concat(s.Problems, against(sleds, "%s", problem))
	}
}

// message is what stands against the rack as a whole. A reset that sleds have not answered leaves it as it was, and at a stand.
func (r *Record) message() string {
	if r.Resetting {
		return "the rack is being reset; repeat the reset until it is done, with force to leave sleds that do not answer"
	}
	return r.Message
}

// present is never null in JSON.
func present(b []wire.Baseboard) []wire.Baseboard {
	if b == nil {
		return []wire.Baseboard{}
	}
	return b
}

// Operation tells which operation a rack is in.
func Operation(r *Record) wire.RackOperation {
	o := wire.RackOperation{ID: r.ID, Message: r.message()}
	switch {
	case !r.Exists():
		return wire.RackOperation{Status: wire.OperationUninitialized}
	case r.Kind == ByInitialize && r.State == Failed:
		o.Status = wire.OperationInitializationFailed
	case r.Kind == ByInitialize && r.Shown() == Initialized:
		o.Status = wire.OperationInitialized
	case r.Kind == ByInitialize:
		o.Status, o.Step = wire.OperationInitializing, string(r.State)
	case r.State == Failed:
		o.Status = wire.OperationJoinFailed
	case r.Shown() == Completed:
		o.Status = wire.OperationJoinCompleted
	default:
		o.Status, o.Step = wire.OperationJoinInProgress, string(r.Shown())
	}
	return o
}

// Unfinished is what is said of a completion that takes longer than its caller waits, with what holds it up.
func (r *Record) Unfinished() error {
	e := wire.Errorf(wire.DeadlineExceeded, "completion is recorded, the join is not done yet; ask again")
	if len(r.Problems) > 0 {
		p := r.Problems[0]
		e = wire.Errorf(wire.DeadlineExceeded, "completion is recorded, the join is held up by %s: %s", p.Baseboard, p.Problem).
			With("problems", r.Problems)
	}
	return e.With("outcome", wire.Recorded)
}

// SledState is how far a sled is, by what it says of itself. It is a member only once it has committed.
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
