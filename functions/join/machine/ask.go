package machine

import (
	"slices"
	"strconv"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Ask is a request to a sled. Its body is made of the record it was planned on, which is stored before it is sent: a
// crash in between repeats the request, and sleds answer repeats as they did before.
type Ask struct {
	To   wire.Baseboard
	Op   string
	Body any // nil for none; of the network op the config is added by the driver
}

// start is the request to start a sled that has committed an epoch. One that has lost its share since refuses it.
type start struct {
	wire.StartSled

	epoch uint64
}

// Headers are sent with the request.
func (s start) Headers() map[string]string {
	return map[string]string{wire.HeaderEpoch: strconv.FormatUint(s.epoch, 10)}
}

// Answer is what came back.
type Answer struct {
	From     wire.Baseboard
	Op       string
	Err      *wire.Error // set: refused, or silent
	Silent   bool        // no answer at all
	Identity *wire.Identity
	Status   *quorum.CoordinatorStatus
	Others   others // other racks that have to do with the sled
}

// Silent is the answer of a sled that gave none.
func Silent(a Ask) Answer {
	return Answer{From: a.To, Op: a.Op, Silent: true, Err: wire.Errorf(wire.Unavailable, "no answer")}
}

// Plan tells what to ask of sleds next; nothing when the rack waits for nobody. age is for how long the record has been what it is.
// Who has committed, or written the network config, is asked again as long as another is awaited: he may have lost it since.
func Plan(r *Record, age time.Duration) []Ask {
	if r.Resetting {
		return nil
	}
	if r.Change != nil {
		return r.planChange(age)
	}
	return r.plan(age)
}

func (r *Record) plan(age time.Duration) []Ask {
	switch r.State {
	case Requested, Starting:
		return Each(r.Peers, wire.SledIdentity, nil)
	case Reconfiguring:
		if !r.Told {
			return []Ask{{*r.Coordinator, wire.SledReconfigure, quorum.Reconfigure{
				RackID: r.RackID, Epoch: r.Epoch, LastCommittedEpoch: r.LastCommitted,
				Threshold: quorum.Threshold(len(r.Peers)), Members: r.Peers,
			}}}
		}
		return []Ask{{*r.Coordinator, wire.SledCoordinatorStatus, wire.SledEpoch{RackID: r.RackID, Epoch: r.Epoch}}}
	case Preparing:
		asks := []Ask{{*r.Coordinator, wire.SledCoordinatorStatus, wire.SledEpoch{RackID: r.RackID, Epoch: r.Epoch}}}
		if r.heldUp(age) {
			asks = slices.Concat(asks, Each(missing(r.Peers, r.Acked), wire.SledIdentity, nil))
		}
		return asks
	case Committing:
		return Each(r.Peers, wire.SledCommit, quorum.Commit{RackID: r.RackID, Epoch: r.Epoch})
	case StartingAgents:
		var asks []Ask
		for _, s := range r.Sleds {
			if !r.started(s) {
				asks = append(asks, Ask{s.Baseboard, wire.SledStart, start{wire.StartSled{SchemaVersion: 1, Body: wire.StartSledBody{
					ID: s.ID, Subnet: s.Subnet, UseTrustQuorum: true, RackID: r.RackID,
				}}, r.Epoch}})
			}
		}
		return asks
	case ConfiguringNetwork, AwaitingConfirmation:
		return Each(r.Peers, wire.SledNetwork, wire.SledNetworkConfig{Generation: r.InForce(), RackID: r.RackID, Epoch: r.Epoch})
	case AwaitingCompletion, Completed, Initialized, Failed, InvalidMembershipSize, Uninitialized:
	}
	return nil
}

// heldUpAfter is how long no member may have acked its prepare until those awaited are asked themselves. A coordinator does not
// say why one has not, and a join that goes on well takes no more questions for it.
const heldUpAfter = 2 * time.Second

// heldUp tells whether members are to say themselves what they are: also when something stands against one already, which
// would seem to be over else.
func (r *Record) heldUp(age time.Duration) bool {
	return !r.watched() && (age >= heldUpAfter || len(r.Problems) > 0)
}

func Each(to []wire.Baseboard, op string, body any) []Ask {
	asks := make([]Ask, len(to))
	for i, b := range to {
		asks[i] = Ask{b, op, body}
	}
	return asks
}
