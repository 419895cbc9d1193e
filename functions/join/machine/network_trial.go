package machine

import (
	"time"

	"muster/wire"
)

// Trial describes the network config on trial. Unless an operator confirms it in time, every sled
// rolls back on its own. During a trial, Record.Accepted remains the last confirmed generation.
type Trial struct {
	Generation uint64    `json:"generation"`
	Since      time.Time `json:"since"`          // start of the trial
	Before     time.Time `json:"confirm_before"` // deadline for the confirmation
}

// trial returns the trial in progress, or nil.
func (r *Record) trial() *Trial {
	if r.Change == nil {
		return nil
	}
	return r.Change.Trial
}

// CurrentGeneration returns the generation that the sleds should currently have.
func (r *Record) CurrentGeneration() uint64 {
	if t := r.trial(); t != nil {
		return t.Generation
	}
	return r.Accepted
}

// HighestGeneration returns the highest generation that was ever accepted or on trial.
func (r *Record) HighestGeneration() uint64 { return max(r.Accepted, r.Tried) }

// HasEndedTrial reports whether a sled still has the config of a trial that has ended without
// confirmation. It is always false while a Change is in progress.
func (r *Record) HasEndedTrial(id *wire.Identity) bool {
	return r.Change == nil && id.NetworkGeneration > r.Accepted && id.NetworkGeneration <= r.Tried
}

// Expire ends the trial if its deadline has passed. The sleds need no notification, because each
// has its own timer.
func (r *Record) Expire(now time.Time) (changed bool) {
	t := r.trial()
	if t == nil || now.Before(t.Before) {
		return false
	}
	// Record that the trial was rolled back. If some sleds had not stored the accepted config when
	// the trial began, resume sending it to them.
	if r.endChange(wire.OutcomeWentBack, t.Before); r.Written < r.Accepted {
		r.beginNetworkChange(nil)
	}
	return true
}

// At returns the record as of now: if the trial's deadline has passed, the result is a copy on
// which [Record.Expire] has ended the trial. At does not modify r, but may return r itself.
func (r *Record) At(now time.Time) *Record {
	if r.trial() != nil {
		r = r.Clone()
		r.Expire(now)
	}
	return r
}

// CapWait shortens wait, the delay until the rack's next reconcile step, so that it ends no later
// than the deadline of the trial, if there is one. It never shortens wait to less than pollInitial,
// the shortest poll interval.
func (r *Record) CapWait(wait time.Duration, now time.Time) time.Duration {
	if t := r.trial(); t != nil {
		return min(wait, max(t.Before.Sub(now), pollInitial))
	}
	return wait
}

// beginNetworkChange starts sending the config of t to all sleds, or the accepted config if t is
// nil.
func (r *Record) beginNetworkChange(t *Trial) {
	r.beginChange(Change{Kind: wire.ChangeNetwork, Trial: t}, ConfiguringNetwork)
}

// Unconfigurable returns the reason why the rack currently accepts no network config, or nil.
func (r *Record) Unconfigurable() error {
	if err := r.Unchangeable(); err != nil || !r.isChanging(wire.ChangeMembers) {
		return err
	}
	return wire.Errorf(wire.ChangeInProgress, "a membership change is in progress; the rack's status shows what it is waiting for")
}

// Configure starts sending the sleds the network config that is stored under the given generation,
// and reports whether r changed. within is the duration of the trial; 0 confirms the config
// immediately. base is the earlier copy of the record against which the request was validated.
// Configure returns ErrMoved if base is outdated; the caller should then reread the record and
// retry.
//
// Generation 0 means that the requested config equals the current one. Configure then confirms that
// config if within is 0, and otherwise does nothing.
func (r *Record) Configure(base *Record, generation uint64, within time.Duration, now time.Time) (bool, error) {
	return r.applyRequest(now, func(r *Record) (bool, error) { // runs on a copy in which an overdue trial has expired
		if err := r.Unconfigurable(); err != nil {
			return false, err
		}
		switch {
		case r.RackID != base.RackID || r.Epoch != base.Epoch || r.CurrentGeneration() != base.CurrentGeneration() || r.HighestGeneration() != base.HighestGeneration():
			return false, ErrMoved
		case generation == 0 && within == 0:
			return r.Confirm(r.CurrentGeneration(), now)
		case generation == 0:
			return false, nil
		case within == 0:
			r.Accepted = generation
			r.beginNetworkChange(nil)
		default:
			r.Tried = generation
			r.beginNetworkChange(&Trial{generation, now.UTC(), now.Add(within).UTC()})
		}
		return true, nil
	})
}

// Confirm makes the generation on trial permanent, and reports whether r changed. Confirming the
// accepted generation does nothing; any other generation is an error.
func (r *Record) Confirm(generation uint64, now time.Time) (bool, error) {
	return r.applyRequest(now, func(r *Record) (bool, error) {
		reason := "is no longer on trial: it timed out or was replaced"
		switch {
		case generation == r.Accepted:
			return false, nil
		case generation == r.CurrentGeneration():
			r.Accepted = generation
			r.beginNetworkChange(nil)
			return true, nil
		case generation > r.HighestGeneration():
			reason = "was never on trial"
		}
		return false, wire.Errorf(wire.StaleGeneration, "generation %d %s; %d is in force", generation, reason, r.CurrentGeneration()).With("generation", r.CurrentGeneration())
	})
}

// OnTrial is the template of the request that sends a sled the config on trial. The deadline is
// expressed in each sled's own clock, so the sender first requests the sled's identity, which
// includes a reading of that clock, and then calls For.
type OnTrial struct {
	wire.SledNetworkConfig

	Back  wire.RackNetwork // the confirmed config to roll back to
	trial Trial
}

const noRollbackText = "runs an older release that cannot roll back a trial"

// For returns the request for the sled with the given identity, or an error if the sled is too old
// to support trials. now must be taken after the sled read its clock, so that the trial never ends
// later on the sled than in the record.
func (t OnTrial) For(id *wire.Identity, now time.Time) (wire.SledNetworkConfig, *wire.Error) {
	n := t.SledNetworkConfig
	if id.Clock == nil {
		return n, wire.Errorf(wire.InvalidRequest, "the sled %s; it will get the config once that is confirmed", noRollbackText)
	}
	until := *id.Clock
	// Add the remaining time of the trial, but at most its full length, in case the clock of this
	// process is behind that of the process that began the trial.
	until.MS += min(t.trial.Before.Sub(now), t.trial.Before.Sub(t.trial.Since)).Milliseconds()
	n.Trial = &wire.SledTrial{Until: until, Back: t.Back}
	return n, nil
}

// CheckTrialSupport returns an error if a sled is too old to support trials. Such a sled's reply to
// an identity request lacks a clock.
func CheckTrialSupport(replies []SledReply) error {
	var old []wire.Baseboard
	for _, a := range replies {
		if a.Identity != nil && a.Identity.Clock == nil {
			old = append(old, a.From)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return wire.Invalid("confirm_within", `sled %v %s; upgrade it, or skip the trial with "confirm_within":"0s"`, old[0], noRollbackText).With("sleds", old)
}
