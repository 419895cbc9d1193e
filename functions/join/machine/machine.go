// Package machine decides what becomes of a rack: from its record and what operators ask or sleds answer it makes the next record,
// and from a record what to ask of sleds next, how long to wait, and what its status says.
//
// What always holds: the same record, input and time come to the same; a record that has changed says so; a state that waits for
// a sled, or for an operator, says for which and why. It keeps nothing and asks nobody: that is the driver's and the endpoints' part.
package machine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// coordinatorSilence is how long a coordinator may be silent before another takes over.
const coordinatorSilence = 5 * time.Second

// Fresh is what a new record needs from outside.
type Fresh struct {
	ID, RackID string
}

// ErrMoved says that the record is no longer the one that a request was judged on.
var ErrMoved = errors.New("the record has moved on")

// Request is a start or initialize that was judged on a record.
type Request struct {
	Base   *Record
	Kind   string            // ByJoin or ByInitialize
	Join   *wire.JoinRequest // in its normal form
	Config uint64            // generation of its network config; 0: that is the accepted one
	Stored bool              // its config is; one that is sure to be refused is not
	IDs    Fresh
}

// Begin takes the request, or fails with ErrMoved when it is to be judged anew.
func (q *Request) Begin(r *Record) (changed bool, err error) {
	if base := q.Base; r.Exists() != base.Exists() || r.Accepted != base.Accepted || r.ID != base.ID {
		return false, ErrMoved
	}
	if q.Config != 0 && !q.Stored && Refusal(r, q.Kind, q.Join.RackNetworkConfig.RackSubnet, false) == nil {
		return false, ErrMoved
	}
	return begin(r, q.Kind, q.Join, q.Config, q.IDs)
}

// begin takes a join request. The outcome of an equal request is the first one's.
func begin(r *Record, kind string, req *wire.JoinRequest, config uint64, ids Fresh) (changed bool, err error) {
	if !r.Exists() {
		r.Kind, r.ID, r.RackID = kind, ids.ID, ids.RackID
		r.Peers, r.RackSubnet, r.Accepted = req.TrustQuorumPeers, req.RackNetworkConfig.RackSubnet, config
		r.restart()
		return true, nil
	}
	samePeers := slices.Equal(r.Peers, req.TrustQuorumPeers)
	same := samePeers && config == 0
	if err := Refusal(r, kind, req.RackNetworkConfig.RackSubnet, same); err != nil {
		return false, err
	}
	if same {
		return false, nil
	}
	if !samePeers {
		if err := r.changePeers(req.TrustQuorumPeers); err != nil {
			return false, err
		}
	}
	if config != 0 {
		r.Accepted, r.Network, r.Again, r.RackSubnet = config, nil, false, req.RackNetworkConfig.RackSubnet
		if r.State == AwaitingCompletion {
			r.State = ConfiguringNetwork
		}
	}
	return true, nil
}

// Refusal tells why a start or initialize cannot be taken, nil if it can. same says that it asks for what there is.
func Refusal(r *Record, kind, subnet string, same bool) error {
	switch {
	case r.Resetting:
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack is being reset; repeat the reset until it is done")
	case r.State == Failed && r.Kind == ByInitialize:
		return wire.Errorf(wire.InitializationFailed, "the initialization failed: %s", r.Message)
	case r.State == Failed:
		return wire.Errorf(wire.MultirackJoinFailed, "the join failed, reset the rack to begin anew: %s", r.Message)
	case r.Kind == ByInitialize && r.Shown() == Initialized:
		if kind == ByInitialize && same {
			return nil
		}
		return wire.Errorf(wire.AlreadyInitialized, "the rack is initialized")
	case r.Kind == ByInitialize:
		if kind == ByInitialize && same {
			return nil
		}
		return wire.Errorf(wire.StillInitializing, "the rack is being initialized; it takes no correction until reset")
	case r.Shown() == Completed:
		return wire.Errorf(wire.MultirackJoinCompleted, "the rack has joined")
	case kind == ByInitialize:
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack is joining a cluster")
	case r.Sealed && !same:
		return wire.Errorf(wire.MultirackJoinInProgress, "the join is being completed and takes no change")
	case len(r.Sleds) > 0 && !same && subnet != r.RackSubnet:
		return wire.Invalid("rack_network_config.rack_subnet", "the sleds have their subnets from %s already: keep that rack_subnet, "+
			"or reset the rack and start it anew with another", r.RackSubnet)
	}
	return nil
}

// changePeers takes a correction of the membership.
func (r *Record) changePeers(peers []wire.Baseboard) error {
	switch r.State {
	case Requested, Starting, Reconfiguring, Preparing, InvalidMembershipSize:
		r.name(peers)
		r.restart()
		return nil
	case Committing:
		if !r.canFollow() {
			return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "epoch %d is being committed: the membership can change once %d sleds "+
				"have committed, %d have; wait for them, or reset the rack and start it anew with other sleds", r.Epoch, r.enough(), len(r.Committed))
		}
		epoch := r.Epoch
		r.LastCommitted = &epoch
		r.name(peers)
		r.restart()
		return nil
	case StartingAgents, ConfiguringNetwork, AwaitingCompletion, AwaitingConfirmation, Completed, Initialized, Failed, Uninitialized:
	}
	return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "all sleds have committed; the membership stays as it is")
}

// name takes other peers. With one that is new among them they count as named from now on.
func (r *Record) name(peers []wire.Baseboard) {
	if len(missing(peers, r.Peers)) > 0 {
		r.Since = 0
	}
	r.Peers = peers
}

// canFollow tells whether another epoch may follow the one that is being committed. Commits may have gone out: what was
// committed must be known to stay.
func (r *Record) canFollow() bool { return len(r.Committed) >= r.enough() }

// enough is how many sleds must have committed for that.
func (r *Record) enough() int { return r.Config.Threshold + quorum.Tolerance(len(r.Config.Members)) }

// restart begins with the present peers. The epoch that follows is above every one before.
func (r *Record) restart() {
	r.Coordinator, r.Told, r.SilentSince, r.Config = nil, false, nil, nil
	r.Acked, r.Committed, r.Problems, r.Failures, r.Message = nil, nil, nil, nil, ""
	r.State = Requested
	if n := len(r.Peers); n < quorum.MinMembers || n > quorum.MaxMembers {
		r.State = InvalidMembershipSize
		r.sayWrongSize()
	}
}

// sayWrongSize tells what stands against the membership, and what is left to do about it.
func (r *Record) sayWrongSize() {
	mend := "send start again with the right ones"
	if r.Sealed || r.Kind == ByInitialize {
		mend = "it takes no correction any more: reset the rack and begin anew with the right ones"
	}
	r.Message = fmt.Sprintf("%d sleds cannot form a trust quorum, it takes %d to %d; %s",
		len(r.Peers), quorum.MinMembers, quorum.MaxMembers, mend)
}

// Complete takes a request to complete. done tells that generation is the answer; otherwise the caller waits.
func Complete(r *Record) (changed, done bool, generation uint64, err error) {
	switch {
	case !r.Exists():
		return false, false, 0, wire.Errorf(wire.MultirackJoinNotStarted, "no join was ever started for this rack")
	case r.Kind == ByInitialize && r.State == Failed:
		return false, false, 0, wire.Errorf(wire.InitializationFailed, "the initialization failed: %s", r.Message)
	case r.Kind == ByInitialize && r.Shown() == Initialized:
		return false, false, 0, wire.Errorf(wire.AlreadyInitialized, "the rack was initialized, not joined")
	case r.Kind == ByInitialize:
		return false, false, 0, wire.Errorf(wire.StillInitializing, "the rack is being initialized, not joined")
	case r.State == Failed:
		return false, false, 0, wire.Errorf(wire.MultirackJoinFailed, "the join failed, reset the rack to begin anew: %s", r.Message)
	case r.Shown() == Completed && r.Completed == nil:
		return false, false, 0, wire.Errorf(wire.MultirackJoinGenerationUnavailable, "the join is completed, but the record holds no generation")
	case r.Shown() == Completed:
		return false, true, *r.Completed, nil
	case r.Resetting:
		return false, false, 0, wire.Errorf(wire.MultirackJoinInProgress, "the rack is being reset")
	case r.Written != 0 && r.Accepted > r.Written:
		return false, false, 0, wire.Errorf(wire.MultirackJoinPendingConfigUpdate,
			"network config %d is accepted and not written yet; it is being applied, complete again", r.Accepted)
	case r.State == AwaitingCompletion: // that they all had it is some time ago: each is to say so now
		r.Sealed, r.State, r.Network, r.Again = true, ConfiguringNetwork, nil, false
		return true, false, 0, nil
	}
	changed = !r.Sealed
	r.Sealed = true
	if r.State == InvalidMembershipSize {
		r.sayWrongSize()
	}
	return changed, false, 0, nil
}

// finish ends a join whose accepted config is written and whose completion was asked for.
func (r *Record) finish() {
	generation := r.Written
	r.State, r.Completed = Completed, &generation
}

// written takes that every sled has written the accepted config.
func (r *Record) written() {
	r.Written, r.Network, r.Again, r.Lost = r.Accepted, r.Peers, false, nil
	switch {
	case r.Kind == ByInitialize:
		r.State = Initialized
	case r.Sealed:
		r.finish()
	default:
		r.State = AwaitingCompletion
	}
}

// NotTaken tells whether a stored config is certain never to be accepted.
func NotTaken(doc *Record, generation uint64, err error) bool {
	if err == nil {
		return doc.InForce() != generation
	}
	e, ok := errors.AsType[*wire.Error](err)
	return errors.Is(err, ErrMoved) || ok && (e.Code.Status() < 500 || e.Code == wire.Contended || e.Code == wire.CorruptRecord ||
		e.Details["outcome"] == wire.NotApplied)
}
