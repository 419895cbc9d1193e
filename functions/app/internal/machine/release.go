package machine

import (
	"fmt"
	"slices"

	"muster/wire"
)

// This file runs the release command of a candidate. The candidate's rollout starts only after that run
// has succeeded, and a candidate gets at most one run.

// awaits reports whether the candidate is waiting for this run.
func (a *App) awaits(r *Run) bool { return a.awaitsRelease() && a.Candidate.ReleaseRun == r.Run }

func (a *App) awaitsRelease() bool { return a.Candidate.isLive() && a.Candidate.NeedsRelease }

// mustRelease reports whether the app has a release command that has not just succeeded for the candidate's config.
func (a *App) mustRelease() bool {
	r := a.latestRun(func(r Run) bool { return r.Kind == wire.RunRelease })
	return a.Release != nil && (r == nil || r.State != wire.RunSucceeded || r.Config != fingerprint(a.Candidate.Config) || !slices.Equal(r.Command, a.Release))
}

// inheritRelease keeps a restart from rolling out a config whose release has not succeeded, and from
// repeating a release that is under way. old is the previous candidate, or nil.
func (a *App) inheritRelease(old *Candidate) {
	if c := a.Candidate; old != nil && old.NeedsRelease && sameConfig(&old.Version, &c.Version) {
		if r := a.run(old.ReleaseRun); old.isLive() && r != nil && r.Allowed {
			c.ReleaseRun = r.Run
		}
		c.NeedsRelease = true
	}
}

// release starts the candidate's release run, and acts on its outcome.
func (p *pass) release() {
	if !p.awaitsRelease() || p.Removed {
		return
	}
	c := p.Candidate
	switch r := p.run(c.ReleaseRun); {
	case r == nil && !p.mustRelease():
		c.NeedsRelease = false
	case r == nil:
		p.startRelease()
	case r.State == wire.RunSucceeded:
		c.NeedsRelease = false
		p.record(p.Now, "", "release command of version %d succeeded", c.Number)
	case r.State == wire.RunFailed, r.State == wire.RunUnknown:
		p.failRelease()
	}
}

// failRelease changes no hive. A rollback only lets catch-ups go on, so there is none if it would also revert
// the hives of a superseded version, whose release has succeeded.
func (p *pass) failRelease() {
	p.fail(wire.RolloutStatus{Message: "its release command did not succeed"})
	p.Candidate.RollBack = p.Policy.OnFailure == wire.OnFailureRollback && !slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.runs() && h.Version > p.Good.number() })
}

// runningRelease returns a release that is known to be under way, or nil.
func (a *App) runningRelease() *Run {
	return a.latestRun(func(r Run) bool { return r.Kind == wire.RunRelease && r.isActive() && r.State != wire.RunUnknown })
}

// startRelease waits for an earlier release. If the outcome of that is unknown, it goes on only for a
// version that was applied in that knowledge.
func (p *pass) startRelease() {
	c := p.Candidate
	if r := p.latestRun(func(r Run) bool { return r.Kind == wire.RunRelease && r.State == wire.RunUnknown }); r != nil && r.UnknownAt.After(c.Created) {
		c.ReleaseRun = r.Run
		p.failRelease()
	} else if h, _ := p.chooseHive(wire.RunRelease, ""); h != nil && p.runningRelease() == nil {
		p.addRun(wire.AppRun{Kind: wire.RunRelease, Version: c.Number, Hive: h.Name, Command: p.Release, By: c.By}, p.Now)
		c.ReleaseRun, p.Runs[0].Config = p.LastRun, fingerprint(c.Config)
	}
}

// describeRelease returns the state of an app whose candidate waits for its release.
func (p *pass) describeRelease() (state, message string) {
	waits := fmt.Sprintf("version %d waits for its release command", p.Candidate.Number)
	if r := p.runningRelease(); r != nil {
		return wire.AppUpdating, waits + ": " + r.describe()
	} else if h, why := p.chooseHive(wire.RunRelease, ""); h == nil && p.Candidate.ReleaseRun == 0 && p.Now.Sub(p.Candidate.Created) >= declareWait {
		return wire.AppWaiting, waits + ", but " + why
	}
	return wire.AppUpdating, waits
}

// describeFailedRelease describes a candidate that has failed before its rollout, or returns "".
func (p *pass) describeFailedRelease() string {
	c := p.Candidate
	r := p.run(c.ReleaseRun)
	if !c.NeedsRelease || c.Withdrawn || r == nil || r.State == wire.RunPending && !r.Allowed {
		return ""
	}
	advice := "Check what it has done; applying again repeats it"
	switch {
	case r.State == wire.RunSucceeded:
		return fmt.Sprintf("version %d reached no hive, because the outcome of a release command was unknown. Since then, %s. Apply again to go on", c.Number, r.describe())
	case r.State == wire.RunFailed && r.ExitCode == nil:
		advice = "Remove the cause, and apply again"
	case r.State == wire.RunFailed && !r.Cancelled:
		advice = "Apply a fix"
	}
	return fmt.Sprintf("version %d reached no hive, because of its release command: %s. %s", c.Number, r.describe(), advice)
}
