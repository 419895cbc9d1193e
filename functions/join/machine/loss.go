package machine

import (
	"fmt"
	"slices"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// Whole tells whether a sled has what all sleds of the rack have committed.
func (r *Record) Whole(id *wire.Identity) bool {
	return id.RackID != nil && *id.RackID == r.RackID && id.CommittedEpoch != nil && *id.CommittedEpoch >= *r.LastCommitted
}

// lost tells whether a sled says that it has not what it acked.
func (a Answer) lost() bool {
	return a.Err != nil && (a.Err.Code == wire.NotPrepared || a.Err.Code == wire.WrongRack)
}

// noteLost keeps who has said so, until he says something else.
func (r *Record) noteLost(answers []Answer) {
	for _, a := range answers {
		if !a.Silent {
			r.Lost = missing(r.Lost, []wire.Baseboard{a.From})
		}
		if a.lost() {
			r.Lost = append(r.Lost, a.From)
		}
	}
}

// awayAfter is for how long a sled must have been silent until a rack is completed without its word. One that is only restarted is back
// before, and says what it has lost.
const awayAfter = 20 * time.Second

// completeWithout tells whether a completion can do without those that are silent: they had everything when they were heard last, and
// enough others have it now.
func (r *Record) completeWithout(answers []Answer) bool {
	if r.Written != r.Accepted {
		return false
	}
	have := 0
	for _, a := range answers {
		switch {
		case a.Err == nil:
			have++
		case !a.Silent || slices.Contains(r.Lost, a.From):
			return false
		}
	}
	return have >= quorum.Threshold(len(r.Peers))+quorum.Tolerance(len(r.Peers))
}

// Lose adds to a status that sleds have lost their stores, and what that means for the rack.
func (s *Status) Lose(r *Record, lost []wire.Baseboard) {
	if len(lost) == 0 {
		return
	}
	left, need := len(r.Holders())-len(lost), quorum.Threshold(len(r.Holders()))
	says := fmt.Sprintf("has lost its store, and with it its share of the rack's secret; %d sleds have theirs and it takes %d: ", left, need)
	switch {
	case left >= need && r.Joined():
		says += "the secret can still be recovered. Replace the sled with join.members; any change of members that keeps it gives it a new share"
	case left >= need:
		says += "the secret can still be recovered. Save what it protects before another is lost, then reset the rack and start it anew"
	default:
		says += "the secret is lost. Reset the rack and start it anew"
	}
	s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), func(p sledProblem) bool { return slices.Contains(lost, p.Baseboard) })
	s.Problems = append(s.Problems, against(lost, "%s", says)...)
	for i := range s.Sleds {
		if line := &s.Sleds[i]; slices.Contains(lost, line.Baseboard) {
			line.StartState = startState{"in_progress", "it has lost its store"}
		}
	}
}
