package machine

import (
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file handles sleds that are unresponsive or have lost their store, and with it their share.

// Intact reports whether the sled with the given identity still has its state: it belongs to this
// rack, and has committed the rack's last committed epoch or a later one. r.LastCommitted must not
// be nil.
func (r *Record) Intact(id *wire.Identity) bool {
	return r.owns(id) && id.CommittedEpoch != nil && *id.CommittedEpoch >= *r.LastCommitted
}

// reportsLostState reports whether the reply shows that the sled no longer has this rack's state.
func (a SledReply) reportsLostState() bool {
	return a.Err != nil && (a.Err.Code == wire.NotPrepared || a.Err.Code == wire.WrongRack)
}

// updateLost updates r.Lost, the sleds that have lost their store, from the replies. A sled that
// did not reply keeps its previous status.
func (r *Record) updateLost(replies []SledReply) {
	for _, a := range replies {
		if !a.Silent {
			r.Lost = subtract(r.Lost, []wire.Baseboard{a.From})
		}
		if a.reportsLostState() {
			r.Lost = append(r.Lost, a.From)
		}
	}
}

// silentSledTimeout is how long a join waits for unresponsive sleds before it may complete without
// them. It is long enough for a restarting sled to come back and report if it has lost its store.
const silentSledTimeout = 20 * time.Second

// canCompleteWithoutSilent reports whether a join may skip the sleds that did not reply when it
// sends the network config one last time, to verify that they still have it. That requires that all
// sleds wrote the desired config earlier, that none has reported a lost store or an error, and that
// the threshold plus a safety margin acked in this round of requests.
func (r *Record) canCompleteWithoutSilent(replies []SledReply) bool {
	if r.Written != r.Accepted {
		return false
	}
	acked := 0
	for _, a := range replies {
		switch {
		case a.Err == nil:
			acked++
		case !a.Silent || slices.Contains(r.Lost, a.From):
			return false
		}
	}
	return acked >= quorum.Threshold(len(r.Peers))+quorum.Tolerance(len(r.Peers))
}
