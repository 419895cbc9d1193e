package machine

import "time"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Pass].
type Look = Pass

// Deprecated: Use [Pass.Requests].
func (l Pass) Orders() []Request { return l.Requests() }

// Deprecated: Use [Request].
type Order = Request

// Deprecated: Use [RequestKind].
type Verb = RequestKind

// Deprecated: Use [Result].
type Answer = Result

// Deprecated: Use [Observation].
type Sight = Observation

// Deprecated: Use [Observer].
type Lens = Observer

// Deprecated: Use [Plan.Observer].
func (p *Plan) Lens() (l Observer) { return p.Observer() }

// Deprecated: Use [Observer.Compare].
func (l Observer) See(d *Stored[Declared], r *Stored[Reported], now time.Time) Observation {
	return l.Compare(d, r, now)
}

// Deprecated: Use [OutOfSync].
const Off = OutOfSync

// Deprecated: Use [UnknownDuration].
const Untold = UnknownDuration

// Deprecated: Use [Selected].
const Placed = Selected

// Deprecated: Use [SelectedForRollback].
const Recalled = SelectedForRollback

// Deprecated: Use [RolledBack].
const Back = RolledBack

// Deprecated: Use [AlreadyChanged].
const Already = AlreadyChanged

// Deprecated: Use [Record.RollBack].
func (r *Record) Return() bool { return r.RollBack() }

// Deprecated: Use [Record.ChangeID].
func (r *Record) ForthID() string { return r.ChangeID() }

// Deprecated: Use [Record.RollbackID].
func (r *Record) BackID() string { return r.RollbackID() }

// Deprecated: Use [Record.NeedsSave].
func (r *Record) Newsworthy(previous *Record) bool { return r.NeedsSave(previous) }

// Deprecated: Use [Write].
const Forth = Write

// Deprecated: Use [Abandon].
const CallOff = Abandon
