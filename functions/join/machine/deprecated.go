package machine

import (
	"time"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [ApplyReplies].
func Absorb(base, r *Record, answers []SledReply, now time.Time, ids []string, age time.Duration) bool {
	return ApplyReplies(base, r, answers, now, ids, age)
}

// Deprecated: Use [Record.VisibleState].
func (r *Record) Shown() State { return r.VisibleState() }

// Deprecated: Use [Record.ChangeInProgress].
func (r *Record) Doing() string { return r.ChangeInProgress() }

// Deprecated: Use [Record.Intact].
func (r *Record) Whole(id *wire.Identity) bool { return r.Intact(id) }

// Deprecated: Use [Record.Participants].
func (r *Record) Concerned() []wire.Baseboard { return r.Participants() }

// Deprecated: Use [Record.HasEndedTrial].
func (r *Record) Astray(id *wire.Identity) bool { return r.HasEndedTrial(id) }

// Deprecated: Use [Status.AddProblem].
func (s *Status) Say(sleds []wire.Baseboard, problem string) { s.AddProblem(sleds, problem) }

// Deprecated: Use [Status.MarkLost].
func (s *Status) Lose(r *Record, lost []wire.Baseboard) { s.MarkLost(r, lost) }

// Deprecated: Use [Record.RoundTimeout].
func (r *Record) Patience(asks []SledRequest, age time.Duration) time.Duration {
	return r.RoundTimeout(asks, age)
}

// Deprecated: Use [SledRequest].
type Ask = SledRequest

// Deprecated: Use [SledReply].
type Answer = SledReply

// Deprecated: Use [Record.CurrentGeneration].
func (r *Record) InForce() uint64 { return r.CurrentGeneration() }

// Deprecated: Use [Record.HighestGeneration].
func (r *Record) Highest() uint64 { return r.HighestGeneration() }

// Deprecated: Use [CheckTrialSupport].
func Untriable(answers []SledReply) error { return CheckTrialSupport(answers) }

// Deprecated: Use [NeverAccepted].
func NotTaken(doc *Record, generation uint64, err error) bool {
	return NeverAccepted(doc, generation, err)
}

// Deprecated: Use [Record.UpdateHives].
func (r *Record) Hosts(sleds []wire.Identity) (changed bool) { return r.UpdateHives(sleds) }

// Deprecated: Use [Record.ResetRequests].
func (r *Record) Dismiss(sleds []wire.Baseboard) []SledRequest { return r.ResetRequests(sleds) }

// Deprecated: Use [Record.ApplyResets].
func (r *Record) Dismissed(base *Record, replies []SledReply) (changed bool) {
	return r.ApplyResets(base, replies)
}

// Deprecated: Use [Record.CapWait].
func (r *Record) AtMost(wait time.Duration, now time.Time) time.Duration { return r.CapWait(wait, now) }

// Deprecated: Use [Record.Update].
func (r *Record) Dated(revision uint64, change func() (bool, error)) (changed bool, err error) {
	return r.Update(revision, change)
}

// Deprecated: Use [PollDelay].
func Pace(r *Record, replies []SledReply, attempt int, age time.Duration) time.Duration {
	return PollDelay(r, replies, attempt, age)
}
