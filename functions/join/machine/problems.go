package machine

import (
	"fmt"
	"slices"
	"strings"

	"muster/wire"
)

// This file builds the per-sled problems that a rack's status shows. The status of a blocked rack
// must always explain why: in Problems if the cause is a sled, and in Message otherwise.

// prepareProblems explains why peers have not acked their shares. It uses the peers' own replies to
// identity requests, and the peers' rejections of their shares, which the coordinator's status
// lists. It returns nothing while the coordinator is unresponsive. Such a coordinator is replaced
// once the record has been unchanged for a timeout, so storing a new problem would delay the
// replacement.
func (r *Record) prepareProblems(replies []SledReply) (problems []sledProblem) {
	if r.coordinatorSuspect() {
		return nil
	}
	rejections := map[wire.Baseboard]string{}
	for _, a := range replies {
		if a.Status == nil {
			continue
		}
		for _, rejection := range a.Status.Refusals {
			if slices.Contains(subtract(r.Peers, r.Acked), rejection.Member) {
				rejections[rejection.Member] = clipText(rejection.Problem)
			}
		}
	}
	for _, a := range replies {
		switch {
		case slices.Contains(r.Acked, a.From):
		case a.Op == wire.SledIdentity && a.Err != nil:
			problems = append(problems, sledProblem{a.From, clipError(a.Err)})
		case a.Identity == nil: // the coordinator's status, handled above
		case r.inOtherRack(a.Identity):
			problems = append(problems, otherRackProblem(a))
		case rejections[a.From] != "": // reported by the next loop
		default: // older coordinators do not report rejections
			problems = append(problems, sledProblem{a.From, fmt.Sprintf(
				"responds, but has not accepted its share of epoch %d yet; if this persists, check the log of the coordinator, %s", r.Epoch, r.Coordinator)})
		}
	}
	for _, b := range r.Peers {
		if rejection := rejections[b]; rejection != "" && !hasProblem(problems, b) {
			problems = append(problems, sledProblem{b, rejection})
		}
	}
	return problems
}

// coordinatorProblems returns the errors of sleds that failed as coordinator, so that the status
// shows why no coordinator is found. It omits sleds that already have an entry in problems, or
// whose reply shows that they now work as coordinator.
func (r *Record) coordinatorProblems(problems []sledProblem, replies []SledReply) (all []sledProblem) {
	// A replica of an older release may not clear r.Failures, so check the state.
	if r.State != Starting && r.State != Reconfiguring { // the states before a coordinator has created the shares
		return nil
	}
	for _, f := range r.Failures {
		superseded := hasProblem(problems, f.Baseboard) ||
			slices.ContainsFunc(replies, func(a SledReply) bool { return a.From == f.Baseboard && a.Err == nil && a.Op != wire.SledIdentity })
		if f.Problem != "" && !superseded {
			all = append(all, f.sledProblem)
		}
	}
	return all
}

// otherRackProblem describes a sled whose identity carries another rack's ID, and how to free it.
func otherRackProblem(a SledReply) sledProblem {
	id, keep, advice := *a.Identity.RackID, "", ""
	if wire.ValidName(id) { // the ID comes from the sled and must be safe to paste into a shell
		if a.Identity.CommittedEpoch != nil {
			keep = "; to keep that rack and its secret: muster join adopt NAME --rack-id " + id
		}
		advice = fmt.Sprintf("; to erase the sled's share and free it: muster call %s '{\"rack_id\":\"%s\"}'",
			strings.TrimPrefix(wire.SledSubject(a.From, wire.SledReset), "muster."), id)
	}
	switch owner := a.Others.Own; owner {
	case "":
		return sledProblem{a.From, "belongs to another rack, " + clipText(id) + ", which is unknown to this cluster" + keep + advice}
	case a.Others.First: // the owner's record also lists the sled, and has precedence
		return claimedProblem(a)
	default:
		return sledProblem{a.From, "belongs to another rack: it has leftover state from rack " + owner + advice}
	}
}

// claimedProblem describes a sled that is listed in the record of another rack, whose claim takes
// precedence over this rack's. That applies whichever rack ID the sled itself reports.
func claimedProblem(a SledReply) sledProblem {
	return sledProblem{a.From, "belongs to another rack, rack " + a.Others.First + "; reset that rack, or start this rack without the sled"}
}

// problemForEach returns the same formatted problem for each sled.
func problemForEach(sleds []wire.Baseboard, format string, args ...any) (problems []sledProblem) {
	for _, b := range sleds {
		problems = append(problems, sledProblem{b, fmt.Sprintf(format, args...)})
	}
	return problems
}

func hasProblem(problems []sledProblem, b wire.Baseboard) bool {
	return slices.ContainsFunc(problems, func(p sledProblem) bool { return p.Baseboard == b })
}

// maxProblemBytes limits the length of text that comes from a sled.
const maxProblemBytes = 200

func clipError(e *wire.Error) string { return clipText(string(e.Code) + ": " + e.Message) }

// clipText truncates s to maxProblemBytes, and drops invalid UTF-8 and control characters below
// U+0020.
func clipText(s string) string {
	runes := []rune(s[:min(len(s), maxProblemBytes)])
	return string(slices.DeleteFunc(runes, func(c rune) bool { return c < ' ' || c == '\uFFFD' }))
}
