package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// This file defines the requests that a [Pass] produces, and applies their results. The driver
// sends the requests to the declare function.

// RequestKind is the kind of a [Request].
type RequestKind uint8

// Values of RequestKind. Each request is safe to repeat, to deliver late, and to execute without
// the reply being received by the driver.
const (
	Check   RequestKind = iota + 1 // read the hive's history after revision [Hive.At]
	Write                          // write the change, unless another writer changed the plan's agents after [Hive.At]
	Abandon                        // ensure that a pending change can no longer be written, then Check whether it already was
	Undo                           // roll back the change, except for agents that now hold another writer's value
)

// Request is a request that the driver must execute for one hive.
type Request struct {
	Verb RequestKind
	Hive int // index into [Pass.Hives]
}

// Result is the result of a [Request]. A request that fails with a transient error has no Result,
// and a later pass repeats it.
type Result struct {
	Order          // the [Request] that this is the result of
	At      uint64 // revision up to which the hive's history has been read
	Forth   uint64 // revision of the change, if it was written or found in the history
	Back    uint64 // revision of the rollback, if it was written or found in the history
	Left    Reason // why the hive must be skipped; "" if it need not be
	Refused bool   // the request was rejected permanently; for Undo, the rollout's change stays on the hive
	Partial bool   // the rollback skipped some agents
}

// Requests returns the requests that the driver must execute in this pass, writes first. It works on
// a copy and modifies nothing.
//
// An earlier pass selected the hives to write and saved that decision. Hives may have failed or
// recovered since then, so Requests admits each write again. A write that now needs a slot also
// waits until that slot is saved.
func (p Pass) Requests() []Request {
	p.Hives = slices.Clone(p.Hives)
	p.refresh(nil)
	admitted := map[int]bool{}
	if p.Moving() && slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.writePending() }) {
		g := p.classify()
		for _, i := range slices.Concat(g.ahead[rankHolding], g.ahead[rankSelected]) {
			if h := &p.Hives[i]; !h.queued() {
				admitted[i] = (h.usesBudget() || !p.needsSlot(i)) && p.admit(g, i) && h.writePending()
			}
		}
		for _, i := range g.writing {
			admitted[i] = true
		}
	}
	var changes, checks []Request
	for i := range p.Hives {
		switch h := &p.Hives[i]; {
		case h.Phase == Selected && p.isReverting():
			changes = append(changes, Request{Abandon, i})
		case h.Phase == Selected && admitted[i]:
			changes = append(changes, Request{Write, i})
		case admitted[i]:
			changes = append(changes, Request{Undo, i})
		case h.Left == "" && p.Sights[i].Revision != h.At:
			checks = append(checks, Request{Check, i})
		}
	}
	return append(changes, checks...)
}

// applyResult updates a hive's progress with the result of a request.
func (p *Pass) applyResult(result Result) {
	h := &p.Hives[result.Hive]
	// An unreadable revision may hide another writer's change. Once a hive is changed, its declaration
	// shows whether it still has the change.
	uncertain := result.Left == Unreadable || result.Left == Touched && p.Sights[result.Hive].Barred == Unreadable
	if uncertain && !result.Refused && max(h.Made, result.Forth) != 0 {
		result.Left = ""
	}
	// A hive keeps its first reason for being skipped, unless that is Unsupported (the hive is too
	// old). An upgrade of the hive clears Unsupported, and result.Left would be lost with it.
	if h.Left == Unsupported && result.Left != "" {
		h.Left = result.Left
	}
	h.At, h.Left = max(h.At, result.At), cmp.Or(h.Left, result.Left)
	switch {
	case h.Phase == Selected && result.Forth != 0:
		h.markWritten(Changed, result.Forth, p.Driven)
	// The history has this rollout's change, although the stored phase says that it was never sent.
	// The rollout's record was restored from an older backup, so bring the phase up to date.
	case result.Forth != 0 && (h.Phase == Waiting || h.Phase == AlreadyChanged):
		h.Counts, h.Slot = true, true
		h.markWritten(Changed, result.Forth, p.Driven)
	case h.Phase == Selected && (result.Left != "" || result.Verb == Abandon):
		h.Phase, h.Counts, h.Slot, h.Inherited, h.Carried = Waiting, false, h.Slot && h.Carried, h.Carried, false
	case h.Phase == SelectedForRollback && result.Refused:
		h.Phase, h.Left = Stuck, result.Left
	case h.Phase == SelectedForRollback && (result.Back != 0 || result.Verb == Undo):
		// The rollback has left the other writer's values in place and reverted the rest, so the hive
		// need not be skipped any longer.
		if h.Partial = result.Partial; h.Left == Touched {
			h.Left = ""
		}
		h.markWritten(RolledBack, result.Back, p.Driven)
	}
}

// Read updates result a with one entry of a hive's history. It recognizes the rollout's own change and
// rollback by their request IDs. Other entries make the rollout skip the hive if they removed the hive
// (Removed), cannot be decoded (Unreadable), or changed one of the plan's agents (Touched).
func (r *Record) Read(a *Result, line wire.HistoryLine) {
	a.At = max(a.At, line.Revision)
	switch {
	case slices.Contains(line.RequestIDs, r.ChangeID()):
		a.Forth = line.Revision
	case slices.Contains(line.RequestIDs, r.RollbackID()):
		a.Back = line.Revision
	case line.Removed:
		a.Left = Removed
	case line.Error != "":
		a.Left = cmp.Or(a.Left, Unreadable)
	default:
		for name, change := range line.Agents {
			switch {
			case r.Plan.Agents[name] == nil:
			case isUnreadable(change.From), isUnreadable(change.To):
				a.Left = cmp.Or(a.Left, Unreadable)
			default:
				a.Left = cmp.Or(a.Left, Touched)
			}
		}
	}
}
