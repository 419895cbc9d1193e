package machine

import (
	"time"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Snapshot].
type Seen = Snapshot

// Deprecated: Use [Staleness].
type Doubt = Staleness

// Deprecated: Use [Evaluate].
func Judge(s Snapshot, d Staleness, now time.Time) (Answer, error) { return Evaluate(s, d, now) }

// Deprecated: Use [Expirer].
type Keeper = Expirer

// Deprecated: Use [NewExpirer].
func NewKeeper(started time.Time, rand float64) Expirer { return NewExpirer(started, rand) }

// Deprecated: Use [Expirer.Reconcile].
func (k Expirer) Look(in Leases) (Expirer, Actions) { return k.Reconcile(in) }

// Deprecated: Use [LatestProbe].
type Told = LatestProbe

// Deprecated: Use [LatestProbe.Observe].
func (t *LatestProbe) Hear(r wire.Revision, stored time.Time) (*LatestProbe, error) {
	return t.Observe(r, stored)
}

// Deprecated: Use [LatestProbe.Expired].
func (t *LatestProbe) IsOver(l Item[*Lease], revision uint64, now time.Time) bool {
	return t.Expired(l, revision, now)
}

// Deprecated: Use [Probe].
type Word = Probe

// Deprecated: Use [Expirer.NextProbe].
func (k Expirer) Word(last *LatestProbe, now, serverNow time.Time) Probe {
	return k.NextProbe(last, now, serverNow)
}

// Deprecated: Use [Probe.Stored].
func (w Probe) Told(revision uint64) *LatestProbe { return w.Stored(revision) }

// Deprecated: Use [ProbeResult].
type Fate = ProbeResult

// Deprecated: Use [ProbeStored].
const Taken = ProbeStored

// Deprecated: Use [ProbeConflict].
const Overtaken = ProbeConflict

// Deprecated: Use [ProbeTooLarge].
const TooLarge = ProbeTooLarge

// Deprecated: Use [ProbeRefused].
const Refused = ProbeRefused

// Deprecated: Use [Actions].
type Chores = Actions

// Deprecated: Use [Observation].
type Sight = Observation

// Deprecated: Use [Service.Reconcile].
func (s Service) Look(in Observation) (Service, Effects) { return s.Reconcile(in) }

// Deprecated: Use [Service.Status].
func (s Service) Says() (status string, backends int) { return s.Status() }

// Deprecated: Use [RenewalWindow].
type Open = RenewalWindow

// Deprecated: Use [ProbeRetry].
const OpenAgain = ProbeRetry

// Deprecated: Use [Published].
type Copied = Published

// Deprecated: Use [DecodePublished].
func DecodeCopied(value []byte) (*Published, error) { return DecodePublished(value) }

// Deprecated: Use [Lease.KeyTTL].
func (l *Lease) Kept() time.Duration { return l.KeyTTL() }

// Deprecated: Use [ConfirmationTTL].
const ConfirmedKept = ConfirmationTTL

// Deprecated: Use [SourceID].
func SourceOf(s *wire.Source) string { return SourceID(s) }

// Deprecated: Use [Query].
type Question = Query

// Deprecated: Use [Record.SaveAnswer].
func (r *Record) Answered(sourceID string, f Found) (changed bool) { return r.SaveAnswer(sourceID, f) }

// Deprecated: Use [Record.SaveLeases].
func (r *Record) Leased(leases []Item[*Lease], now time.Time) { r.SaveLeases(leases, now) }
