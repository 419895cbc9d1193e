package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file adds to a rack's status what only the sleds can report: whether they are running, hold
// their shares and agree with the record.

// Observe compares the record r, from which s was built, with the sleds' replies to identity
// requests. A sled without an entry in replies is not evaluated.
func (s *Status) Observe(r *Record, replies []SledReply) {
	if err := r.Behind(replies); err != nil {
		s.Message = wire.AsError(err).Message + "; to catch up: muster join adopt " + s.Rack
		return // any other conclusion would rest on the outdated record
	}
	if r.committedEpoch() == 0 || r.Resetting {
		return
	}
	if id := r.successor(replies); id != "" {
		s.Message = "the sleds have left this rack for another, as after a restore of an older backup; to give that rack this name: muster join adopt " + s.Rack + " --rack-id " + id
		return
	}
	holders := r.classifyHolders(replies)
	s.MarkLost(r, holders.lost)
	s.Message = cmp.Or(s.Message, holders.unavailable(s.Rack))
	for _, a := range replies {
		switch id := a.Identity; {
		case id == nil && r.Joined() && slices.Contains(subtract(r.Peers, r.committedMembers()), a.From):
			s.explain(a.From, "does not respond; start its muster sled, or send muster join members again with the right list, or with the previous one to cancel")
		case !slices.Contains(intersect(r.Peers, r.committedMembers()), a.From) || slices.Contains(holders.lost, a.From):
		case id == nil:
			s.markStopped(a.From, "the sled does not respond")
			s.explain(a.From, "does not respond; start its muster sled, with a new --token if a restore has lost its user, or replace it with muster join members")
		case id.HookError != "":
			if id.FailingHook == wire.SledStart {
				s.markStopped(a.From, clipText(id.HookError))
			}
			if !hasProblem(r.Problems, a.From) { // the driver has recorded the same error
				s.AddProblem([]wire.Baseboard{a.From}, clipText(id.HookError))
			}
		case r.HasEndedTrial(id):
			s.explain(a.From, "has not rolled back to the confirmed network config yet; if this persists, check the sled's log")
		case r.Joined() && !r.isChanging(wire.ChangeMembers) && r.needsNewEpoch(a):
			s.explain(a.From, "has missed the end of a change; to repeat it: "+s.membersCommand(r))
		}
	}
}

// successor returns the ID of a rack that members have joined after this one was dissolved, or "".
func (r *Record) successor(replies []SledReply) string {
	for _, a := range replies {
		// The ID comes from the sled and must be safe to paste into a shell.
		if id := a.Identity; id != nil && r.inOtherRack(id) && id.CommittedEpoch != nil && wire.ValidName(*id.RackID) && r.dissolved(replies) {
			return *id.RackID
		}
	}
	return ""
}

// unavailable explains why the secret cannot be recovered at present, or returns "".
func (h holderStatus) unavailable(rack string) string {
	shares := len(h.committed) + len(h.prepared)
	if shares >= h.threshold || len(h.silent) == 0 {
		return ""
	}
	return fmt.Sprintf("the secret is unavailable: %d sleds with a share are needed, %d respond and %d do not. Start those; only if they are gone for good, "+
		"try an earlier epoch with: muster join adopt %s --force", h.threshold, shares, len(h.silent), rack)
}

// explain adds to the problem that the status has for the sled, if any.
func (s *Status) explain(b wire.Baseboard, problem string) {
	i := slices.IndexFunc(s.Problems, func(p sledProblem) bool { return p.Baseboard == b })
	if i < 0 {
		s.AddProblem([]wire.Baseboard{b}, problem)
		return
	}
	s.Problems = slices.Clone(s.Problems)
	s.Problems[i].Problem += "; the sled " + problem
}

// markStopped withdraws the claim that a sled has started.
func (s *Status) markStopped(b wire.Baseboard, reason string) {
	for i := range s.Sleds {
		if line := &s.Sleds[i]; line.Baseboard == b {
			line.StartState = startState{"in_progress", reason}
		}
	}
}

// membersCommand returns the command that deals new shares to the same peers.
func (s *Status) membersCommand(r *Record) string {
	var peers []string
	for _, b := range r.Peers {
		peers = append(peers, b.String())
	}
	return "muster join members " + s.Rack + " --trust-quorum-peers " + strings.Join(peers, ",")
}

// MarkLost marks the given sleds in the status as having lost their store. The problem text states
// whether the rack's secret is still recoverable, and replaces any other problem of those sleds.
func (s *Status) MarkLost(r *Record, lost []wire.Baseboard) {
	holders := r.committedMembers()
	remaining, need := len(holders)-len(lost), quorum.Threshold(len(holders))
	for _, b := range lost {
		problem := fmt.Sprintf("has lost its store, including its share of the rack's secret; %d sleds still have a share and %d are needed: ", remaining, need)
		switch {
		case remaining < need:
			problem += "the secret is lost, unless sleds that do not respond have taken over. Try muster join adopt " + s.Rack + " --force before you reset the rack"
		case r.dealing():
			problem += "the secret can still be recovered, and a new epoch has begun"
		default:
			problem += "the secret can still be recovered. To deal new shares: " + s.membersCommand(r)
		}
		s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), func(p sledProblem) bool { return p.Baseboard == b })
		s.AddProblem([]wire.Baseboard{b}, problem)
		s.markStopped(b, "the sled has lost its store")
	}
}
