// Package machine is the state machine that brings a rack of sleds into a cluster.
//
// To join, the sleds form a trust quorum: the coordinator sends every peer its share, and the peers
// commit the epoch. A peer is a desired member of the rack. Next, each sled starts its agent, which
// is its local management software, and writes the rack's network config to its disk.
//
// Start with [Record], the stored state of a rack, and its [State]. [Request.Begin] and [Complete]
// apply operator requests to a record. [Plan] returns the next requests to send to sleds, [ApplyReplies]
// applies their replies, and [Describe] builds the status.
//
// The package does no I/O; package join sends the requests and stores the records. Results depend
// only on the arguments, every mutation reports whether it changed the record, and the status of a
// blocked rack names the cause.
package machine

import (
	"errors"
	"fmt"
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Fresh holds newly generated UUIDs for the ID and RackID fields of a new Record.
type Fresh struct {
	ID, RackID string
}

// ErrMoved reports that the record changed after a request was evaluated against it. The caller
// should read the record again and retry.
var ErrMoved = errors.New("the record changed concurrently")

// Request is an operator's start or initialize request, evaluated against a snapshot of the record.
// start joins the rack to a cluster, and initialize sets up a rack that joins none. Sending start
// again with other peers or another network config corrects a join in progress.
type Request struct {
	Base   *Record           // the snapshot
	Kind   string            // ByJoin or ByInitialize
	Join   *wire.JoinRequest // normalized by rackconfig.Normal
	Config uint64            // generation assigned to the request's config; 0 if it equals the accepted config
	// Stored means that the request's network config was saved, under a key separate from the
	// record. It is false if the snapshot showed that the request would be rejected.
	Stored bool
	IDs    Fresh // used only if the request creates the record
}

// Begin applies the request to r. It returns ErrMoved if r differs from the snapshot in a way that
// requires the request to be evaluated again.
func (q *Request) Begin(r *Record) (changed bool, err error) {
	if base := q.Base; r.Exists() != base.Exists() || r.Accepted != base.Accepted || r.ID != base.ID {
		return false, ErrMoved
	}
	// If the config was not saved because the snapshot would have rejected the request, but r would
	// accept it, the caller must start over and save the config.
	const matchesRecord = false
	if q.Config != 0 && !q.Stored && Refusal(r, q.Kind, q.Join.RackNetworkConfig.RackSubnet, matchesRecord) == nil {
		return false, ErrMoved
	}
	return startOrCorrect(r, q.Kind, q.Join, q.Config, q.IDs)
}

// startOrCorrect creates the record or corrects its peers and network config. A request that
// matches the record changes nothing. generation is as in Request.Config.
func startOrCorrect(r *Record, kind string, req *wire.JoinRequest, generation uint64, ids Fresh) (changed bool, err error) {
	if !r.Exists() {
		r.Kind, r.ID, r.RackID = kind, ids.ID, ids.RackID
		r.Peers, r.RackSubnet, r.Accepted = req.TrustQuorumPeers, req.RackNetworkConfig.RackSubnet, generation
		r.restartQuorum()
		return true, nil
	}
	samePeers := slices.Equal(r.Peers, req.TrustQuorumPeers)
	matchesRecord := samePeers && generation == 0
	// A complete request fixes the config, but the peers stay correctable until they commit.
	onlyPeers := generation == 0 && r.Sealed && r.checkCorrectable() == nil
	if err := Refusal(r, kind, req.RackNetworkConfig.RackSubnet, matchesRecord || onlyPeers); err != nil {
		return false, err
	}
	if matchesRecord {
		return false, nil
	}
	if !samePeers {
		if err := r.correctPeers(req.TrustQuorumPeers); err != nil {
			return false, err
		}
	}
	if generation != 0 {
		// Accept the new config. Discard the sleds' acks of the previous one (Network), and end any
		// round that verifies those acks (Again).
		r.Accepted, r.Network, r.Again, r.RackSubnet = generation, nil, false, req.RackNetworkConfig.RackSubnet
		if r.State == AwaitingCompletion {
			r.State = ConfiguringNetwork
		}
	}
	return true, nil
}

// Refusal returns the error with which a start or initialize request must be rejected, or nil. kind
// is ByJoin or ByInitialize, and subnet is the requested rack subnet. matchesRecord means that the
// request has the record's current peers and network config.
func Refusal(r *Record, kind, subnet string, matchesRecord bool) error {
	switch {
	case r.Resetting:
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack is being reset; repeat the reset until it is done")
	case r.State == Failed && r.Kind == ByInitialize:
		return wire.Errorf(wire.InitializationFailed, "the initialization failed: %s", r.Message)
	case r.State == Failed:
		return wire.Errorf(wire.MultirackJoinFailed, "the join failed, reset the rack to start over: %s", r.Message)
	case r.Kind == ByInitialize && kind == ByInitialize && matchesRecord:
		return nil
	case r.Kind == ByInitialize && r.VisibleState() == Initialized:
		return wire.Errorf(wire.AlreadyInitialized, "the rack is initialized")
	case r.Kind == ByInitialize:
		return wire.Errorf(wire.StillInitializing, "the rack is being initialized; to change the request, reset the rack first")
	case r.VisibleState() == Completed:
		return wire.Errorf(wire.MultirackJoinCompleted, "the rack has joined")
	case kind == ByInitialize:
		return wire.Errorf(wire.MultirackJoinInProgress, "the rack is joining a cluster")
	case r.Sealed && !matchesRecord:
		return wire.Errorf(wire.MultirackJoinInProgress, "the join is being completed: its network config is fixed, and so are its sleds once they commit")
	case len(r.Sleds) > 0 && !matchesRecord && subnet != r.RackSubnet: // the sleds' subnets are allocated
		return wire.Invalid("rack_network_config.rack_subnet", "sled subnets are already allocated from %s: keep that rack_subnet, "+
			"or reset the rack and start over with another", r.RackSubnet)
	}
	return nil
}

// correctPeers replaces the peers of a join in progress.
func (r *Record) correctPeers(peers []wire.Baseboard) error {
	if err := r.checkCorrectable(); err != nil {
		return err
	}
	r.supersedeEpoch()
	r.setPeers(peers)
	r.restartQuorum()
	return nil
}

// checkCorrectable returns why a start request can no longer change the peers, or nil.
func (r *Record) checkCorrectable() error {
	switch r.State {
	case Requested, Starting, Reconfiguring, Preparing, InvalidMembershipSize: // nothing is committed yet
	case Committing:
		if !r.canSupersedeEpoch() {
			return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "epoch %d is being committed: the membership can change once %d sleds "+
				"have committed, %d have; wait for them, or reset the rack and start over with other sleds. Once %d have, join members can replace those that are gone",
				r.Epoch, r.commitsToSupersede(), len(r.Committed), r.Config.Threshold)
		}
	case StartingAgents, ConfiguringNetwork, AwaitingCompletion, AwaitingConfirmation, Completed, Initialized, Failed, Uninitialized:
		return wire.Errorf(wire.MembershipChangeNoLongerAllowed, "all sleds have committed; change them with join members once the join has completed, "+
			"or at once if one of them is gone")
	}
	return nil
}

// supersedeEpoch prepares r for a new epoch, which must preserve the secret of the one that is
// committed or being committed.
func (r *Record) supersedeEpoch() {
	if r.State == Committing {
		r.markEpochCommitted()
	}
	if !r.Joined() && r.LastCommitted != nil {
		r.Superseded = r.Holders()
	}
}

// setPeers replaces the peers. If two racks list the same sled, the rack with the lower Since (the
// record's revision that last added a peer) has precedence. If peers adds a sled, Since is
// therefore set to 0, which stands for the revision that stores this change.
func (r *Record) setPeers(peers []wire.Baseboard) {
	if len(subtract(peers, r.Peers)) > 0 {
		r.Since = 0
	}
	r.Known, r.Unseen = subtract(r.Known, subtract(r.Unseen, slices.Concat(peers, r.Acked, r.Members()))), intersect(r.Unseen, subtract(peers, r.Acked))
	r.Peers = peers
}

// canSupersedeEpoch reports whether a new epoch may replace the epoch being committed. Some sleds
// may have committed already, so enough commits must be confirmed to keep the secret recoverable.
func (r *Record) canSupersedeEpoch() bool { return len(r.Committed) >= r.commitsToSupersede() }

// commitsToSupersede returns the number of commits that canSupersedeEpoch requires: the number of
// shares that recover the secret, plus a margin of sleds that may fail permanently.
func (r *Record) commitsToSupersede() int {
	return r.Config.Threshold + quorum.Tolerance(len(r.Config.Members))
}

// restartQuorum discards the progress of the current epoch and starts over with the current peers.
// It leaves r.Epoch unchanged, so that the next epoch is higher than all earlier ones.
func (r *Record) restartQuorum() {
	r.Coordinator, r.Told, r.SilentSince, r.Config = nil, false, nil, nil
	r.Acked, r.Committed, r.Problems, r.Failures, r.Message = nil, nil, nil, nil, ""
	r.State = Requested
	if n := len(r.Peers); n < quorum.MinMembers || n > quorum.MaxMembers {
		advice := "send start again with the right sleds"
		if r.Kind == ByInitialize {
			advice = "the request can no longer be corrected: reset the rack and start over with the right sleds"
		}
		r.State = InvalidMembershipSize
		r.Message = fmt.Sprintf("%d sleds cannot form a trust quorum, which needs %d to %d; %s", n, quorum.MinMembers, quorum.MaxMembers, advice)
	}
}

// Complete applies an operator's complete request, which sets r.Sealed so that start can no longer
// correct the network config. If done is true, the join has finished and generation is that of its final
// network config. If done is false and err is nil, the caller should wait and call Complete again.
func Complete(r *Record) (changed, done bool, generation uint64, err error) {
	switch {
	case !r.Exists():
		return false, false, 0, wire.Errorf(wire.MultirackJoinNotStarted, "no join was ever started for this rack")
	case r.Kind == ByInitialize && r.State == Failed:
		return false, false, 0, wire.Errorf(wire.InitializationFailed, "the initialization failed: %s", r.Message)
	case r.Kind == ByInitialize && r.VisibleState() == Initialized:
		return false, false, 0, wire.Errorf(wire.AlreadyInitialized, "the rack was initialized, not joined")
	case r.Kind == ByInitialize:
		return false, false, 0, wire.Errorf(wire.StillInitializing, "the rack is being initialized, not joined")
	case r.State == Failed:
		return false, false, 0, wire.Errorf(wire.MultirackJoinFailed, "the join failed, reset the rack to start over: %s", r.Message)
	case r.VisibleState() == Completed && r.Completed == nil:
		return false, false, 0, wire.Errorf(wire.MultirackJoinGenerationUnavailable, "the join is completed, but the record holds no generation")
	case r.VisibleState() == Completed:
		return false, true, *r.Completed, nil
	case r.Resetting:
		return false, false, 0, wire.Errorf(wire.MultirackJoinInProgress, "the rack is being reset")
	case r.Written != 0 && r.Accepted > r.Written:
		return false, false, 0, wire.Errorf(wire.MultirackJoinPendingConfigUpdate,
			"network config %d is accepted but not yet written by all sleds; retry complete once it is", r.Accepted)
	case r.State == AwaitingCompletion: // the sleds' acks of the network config may be old, so collect them again
		r.Sealed, r.State, r.Network, r.Again = true, ConfiguringNetwork, nil, false
		return true, false, 0, nil
	}
	changed = !r.Sealed
	r.Sealed = true
	return changed, false, 0, nil
}

// markNetworkWritten records that every sled has written the accepted config, and advances the
// state.
func (r *Record) markNetworkWritten() {
	r.Written, r.Network, r.Again, r.Lost = r.Accepted, r.Peers, false, nil
	switch {
	case r.Kind == ByInitialize:
		r.State = Initialized
	case r.Sealed:
		r.State, r.Completed = Completed, new(r.Written)
	default:
		r.State = AwaitingCompletion
	}
}

// NeverAccepted reports whether the stored network config with the given generation is certain
// never to be accepted, so that it can be deleted. doc and err are the result of the record update
// that tried to accept it. NeverAccepted returns false if err leaves the outcome of that update
// unknown.
func NeverAccepted(doc *Record, generation uint64, err error) bool {
	if err == nil {
		return doc.CurrentGeneration() != generation
	}
	e, ok := errors.AsType[*wire.Error](err)
	return errors.Is(err, ErrMoved) || ok && (e.Code.Status() < 500 || e.Code == wire.Contended || e.Code == wire.CorruptRecord ||
		e.Details["outcome"] == wire.NotApplied)
}
