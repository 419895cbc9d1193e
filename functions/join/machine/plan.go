package machine

import (
	"slices"
	"strconv"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// SledRequest is a request to one sled of a rack. It is derived only from the rack's stored
// [Record]. After a crash the same request is therefore sent again, which is safe because sled ops
// are idempotent.
type SledRequest struct {
	To   wire.Baseboard
	Op   string
	Body any // may be nil; for wire.SledNetwork, the sender fills in the config
}

// startRequest is the body of a request to start a sled's agent.
type startRequest struct {
	wire.StartSled

	epoch uint64 // the sled rejects the request unless it holds a committed key share of this epoch
}

// Headers returns the NATS headers to send with the request.
func (s startRequest) Headers() map[string]string {
	return map[string]string{wire.HeaderEpoch: strconv.FormatUint(s.epoch, 10)}
}

// SledReply is a sled's reply to a [SledRequest], or the absence of a reply.
type SledReply struct {
	From     wire.Baseboard
	Op       string
	Err      *wire.Error               // non-nil if the request failed or got no reply
	Silent   bool                      // the sled did not reply
	Identity *wire.Identity            // set by a successful wire.SledIdentity
	Status   *quorum.CoordinatorStatus // set by a successful wire.SledCoordinatorStatus
	State    *quorum.RackState         // set, with Identity, by a successful wire.SledRackState
	Others   otherRacks                // other racks that claim the sled; set by Recognize
}

// Silent returns the SledReply for a request that got no reply.
func Silent(a SledRequest) SledReply {
	return SledReply{From: a.To, Op: a.Op, Silent: true, Err: wire.Errorf(wire.Unavailable, "no answer")}
}

// Plan returns the requests to send next, or none if the rack is not waiting for any sled.
// unchangedFor is how long the record has been unchanged.
//
// To join a rack, its peers identify themselves, receive and commit key shares of the rack's
// secret, start their agents and write the network config. Each round of commit or network requests
// goes to every peer, because a peer that acked earlier may have lost its state since.
func Plan(r *Record, unchangedFor time.Duration) []SledRequest {
	if r.Resetting {
		return nil
	}
	if r.Change != nil { // a membership or network change after the join
		return r.planChange(unchangedFor)
	}
	return r.planState(unchangedFor)
}

// planState returns the requests for the current state. The coordinator is sent the reconfigure
// request until it accepts, which sets r.Told. It is then asked for its status until that shows
// that all peers have acked their shares.
func (r *Record) planState(unchangedFor time.Duration) []SledRequest {
	switch r.State {
	case Requested, Starting:
		return Each(r.Peers, wire.SledIdentity, nil)
	case Reconfiguring:
		if !r.Told {
			return []SledRequest{{*r.Coordinator, wire.SledReconfigure, quorum.Reconfigure{
				RackID: r.RackID, Epoch: r.Epoch, LastCommittedEpoch: r.LastCommitted,
				Threshold: quorum.Threshold(len(r.Peers)), Members: r.Peers,
			}}}
		}
		return []SledRequest{{*r.Coordinator, wire.SledCoordinatorStatus, wire.SledEpoch{RackID: r.RackID, Epoch: r.Epoch}}}
	case Preparing:
		requests := []SledRequest{{*r.Coordinator, wire.SledCoordinatorStatus, wire.SledEpoch{RackID: r.RackID, Epoch: r.Epoch}}}
		if r.shouldProbeMembers(unchangedFor) {
			requests = slices.Concat(requests, Each(subtract(r.Peers, r.Acked), wire.SledIdentity, nil))
		}
		return requests
	case Committing:
		return Each(r.Peers, wire.SledCommit, quorum.Commit{RackID: r.RackID, Epoch: r.Epoch})
	case StartingAgents:
		var requests []SledRequest
		for _, s := range r.Sleds {
			if !r.agentStarted(s) {
				requests = append(requests, SledRequest{s.Baseboard, wire.SledStart, startRequest{wire.StartSled{SchemaVersion: 1, Body: wire.StartSledBody{
					ID: s.ID, Subnet: s.Subnet, UseTrustQuorum: true, RackID: r.RackID,
				}}, r.Epoch}})
			}
		}
		return requests
	case ConfiguringNetwork, AwaitingConfirmation:
		return Each(r.Peers, wire.SledNetwork, wire.SledNetworkConfig{Generation: r.CurrentGeneration(), RackID: r.RackID, Epoch: r.Epoch})
	case AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
	}
	return nil
}

// memberProbeDelay is how long the record may stay unchanged before the members that have not acked
// their shares are asked for their identities. Their replies can show why they are late, which the
// coordinator cannot always report. The delay spares a healthy join the extra requests.
const memberProbeDelay = 2 * time.Second

// shouldProbeMembers reports whether to request the identities of the members that have not acked.
// It is false while the coordinator itself gives no usable replies. Probing continues while
// r.Problems lists any blocked sled, because that list is rebuilt from each round's replies and the
// entry would otherwise disappear.
func (r *Record) shouldProbeMembers(unchangedFor time.Duration) bool {
	return !r.coordinatorSuspect() && (unchangedFor >= memberProbeDelay || len(r.Problems) > 0)
}

// Each returns the same request for each of the given sleds.
func Each(to []wire.Baseboard, op string, body any) []SledRequest {
	requests := make([]SledRequest, len(to))
	for i, b := range to {
		requests[i] = SledRequest{b, op, body}
	}
	return requests
}
