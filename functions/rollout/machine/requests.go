package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// A rollout gradually applies one change to agents (workloads) on many hives (managed hosts). This
// file defines the requests (orders) that a reconcile pass of a rollout (a [Pass]) produces, and
// applies their results (answers). The driver, the code that does the I/O, sends them to the
// declare service, which owns each hive's declaration (its desired state) and its revision history.
//
// A hive's phase is Waiting before its turn, Placed while its change is pending and Changed
// afterwards, or Already if it needed no change. In a rollback (state "returning") it is Recalled
// and then Back, or Stuck if the rollback is impossible. [Hive.At] is the revision up to which the
// hive's history has been read, and [Hive.Left] is the reason why the hive is skipped.

// RequestKind is the kind of an [Request].
type RequestKind uint8

// Values of Verb. Each request is safe to repeat, to deliver late, and to execute without the reply
// being received by the driver.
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

// Result is the result of an Order. An order that fails with a transient error has no Answer, and a
// later pass repeats it.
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
// recovered since then, so Orders admits each write again. A write that now needs a slot also waits
// until that slot is saved.
func (l Pass) Requests() []Request {
	l.Hives = slices.Clone(l.Hives)
	l.refresh(nil)
	admitted := map[int]bool{}
	if l.Moving() && slices.ContainsFunc(l.Hives, func(h Hive) bool { return h.writePending() }) {
		g := l.classify()
		for _, i := range slices.Concat(g.ahead[rankHolding], g.ahead[rankSelected]) {
			if h := &l.Hives[i]; !h.queued() {
				admitted[i] = (h.usesBudget() || !l.needsSlot(i)) && l.admit(g, i) && h.writePending()
			}
		}
		for _, i := range g.writing {
			admitted[i] = true
		}
	}
	var changes, checks []Request
	for i := range l.Hives {
		switch h := &l.Hives[i]; {
		case h.Phase == Selected && l.isReverting():
			changes = append(changes, Request{Abandon, i})
		case h.Phase == Selected && admitted[i]:
			changes = append(changes, Request{Write, i})
		case admitted[i]:
			changes = append(changes, Request{Undo, i})
		case h.Left == "" && l.Sights[i].Revision != h.At:
			checks = append(checks, Request{Check, i})
		}
	}
	return append(changes, checks...)
}

// applyAnswer updates a hive's progress with the result of an order. h.Counts makes the hive
// subject to the failure budget. markWritten starts the time within which the hive must become
// healthy. That time is measured on l.Driven, a clock that advances only while the rollout is
// running or rolling back.
func (l *Pass) applyAnswer(a Result) {
	h := &l.Hives[a.Hive]
	// A hive keeps its first reason for being skipped, unless that is Unsupported (the hive is too
	// old). An upgrade of the hive clears Unsupported, and a.Left would be lost with it.
	if h.Left == Unsupported && a.Left != "" {
		h.Left = a.Left
	}
	h.At, h.Left = max(h.At, a.At), cmp.Or(h.Left, a.Left)
	switch {
	case h.Phase == Selected && a.Forth != 0:
		h.markWritten(Changed, a.Forth, l.Driven)
	// The history has this rollout's change, although the stored phase says that it was never sent.
	// The rollout's record was restored from an older backup, so bring the phase up to date.
	case a.Forth != 0 && (h.Phase == Waiting || h.Phase == AlreadyChanged):
		h.Counts, h.Slot = true, true
		h.markWritten(Changed, a.Forth, l.Driven)
	case h.Phase == Selected && (a.Left != "" || a.Verb == Abandon):
		h.Phase, h.Counts, h.Slot, h.Inherited, h.Carried = Waiting, false, h.Slot && h.Carried, h.Carried, false
	case h.Phase == SelectedForRollback && a.Refused:
		h.Phase, h.Left = Stuck, a.Left
	case h.Phase == SelectedForRollback && (a.Back != 0 || a.Verb == Undo):
		// Touched means that another writer changed the hive's agents. The rollback has left that
		// writer's values in place and reverted the rest, so the hive need not be skipped any longer.
		if h.Partial = a.Partial; h.Left == Touched {
			h.Left = ""
		}
		h.markWritten(RolledBack, a.Back, l.Driven)
	}
}

// Read updates answer a with one entry of a hive's history. It recognizes the rollout's own change
// (ForthID) and rollback (BackID) by their request IDs. Other entries make the rollout skip the
// hive if they removed the hive (Removed), cannot be decoded (Unreadable), or changed one of the
// plan's agents (Touched).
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
		a.Left = Unreadable
	default:
		for name := range line.Agents {
			if r.Plan.Agents[name] != nil {
				a.Left = cmp.Or(a.Left, Touched)
			}
		}
	}
}
