package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// Verb is what declare is to be asked about a hive.
type Verb uint8

// Verbs. Each may be carried out twice, late, or without its answer being heard.
const (
	Check   Verb = iota + 1 // read its history behind [Hive.At]
	Forth                   // change it, unless somebody has changed these agents behind [Hive.At]
	CallOff                 // see to it that the change never happens if it has not, then Check
	Undo                    // take back the revision [Hive.Made], of the agents that nobody has changed since
)

// Order is a verb for a hive.
type Order struct {
	Verb Verb
	Hive int
}

// Answer is what an order came to. One that failed for now has none.
type Answer struct {
	Order
	At      uint64 // up to this revision the history is known
	Forth   uint64 // the revision of the change, if that was made or found
	Back    uint64 // likewise of its return
	Left    Reason
	Refused bool // the change stays although it was to be taken back
	Partial bool // the rollback skipped some agents
}

// Orders is what the stored record has a driver do, changes first. It changes nothing: places were saved by an earlier look. Since
// then others may have gone off, so the places are counted again.
func (l Look) Orders() []Order {
	l.Hives = slices.Clone(l.Hives)
	l.see(nil)
	free := l.Plan.MaxOff
	for i := range l.Hives {
		if h := &l.Hives[i]; h.counted() && !h.queued() && (h.Unwell || l.landed(i)) {
			free--
		}
	}
	var changes, checks []Order
	for i := range l.Hives {
		h := &l.Hives[i]
		needsPlace := h.counted() && !h.Unwell && !l.landed(i)
		switch {
		case h.Phase == Placed && l.State == wire.RolloutReturning:
			changes = append(changes, Order{CallOff, i})
		case h.due() && l.Moving() && (!needsPlace || free > 0):
			if needsPlace {
				free--
			}
			verb := Forth
			if h.Phase == Recalled {
				verb = Undo
			}
			changes = append(changes, Order{verb, i})
		case h.Left == "" && l.Sights[i].Revision != h.At:
			checks = append(checks, Order{Check, i})
		}
	}
	return append(changes, checks...)
}

// absorb takes an answer.
func (l *Look) absorb(a Answer) {
	h := &l.Hives[a.Hive]
	if h.Left == Unsupported && a.Left != "" { // an upgrade lifts Unsupported, but must not lift this
		h.Left = a.Left
	}
	h.At, h.Left = max(h.At, a.At), cmp.Or(h.Left, a.Left)
	switch {
	case h.Phase == Placed && a.Forth != 0:
		h.moved(Changed, a.Forth, l.Driven)
	case a.Forth != 0 && (h.Phase == Waiting || h.Phase == Already): // the record was set back, as by a restore
		h.Counts = true
		h.moved(Changed, a.Forth, l.Driven)
	case h.Phase == Placed && (a.Left != "" || a.Verb == CallOff):
		h.Phase, h.Counts = Waiting, false
	case h.Phase == Recalled && a.Refused:
		h.Phase, h.Left = Stuck, a.Left
	case h.Phase == Recalled && (a.Back != 0 || a.Verb == Undo):
		if h.Partial = a.Partial; h.Left == Touched { // before the rollback, which has dealt with it
			h.Left = ""
		}
		h.moved(Back, a.Back, l.Driven)
	}
}

// Read adds a line of a hive's history to an answer.
func (r *Record) Read(a *Answer, line wire.HistoryLine) {
	a.At = max(a.At, line.Revision)
	switch {
	case slices.Contains(line.RequestIDs, r.ForthID()):
		a.Forth = line.Revision
	case slices.Contains(line.RequestIDs, r.BackID()):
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
