package acceptance

import (
	"fmt"
	"slices"
	"time"
)

// This file judges what Muster did to an app, and what it reported. It uses none of Muster's code
// or records. The rules are:
//
//   - A serving instance that Muster stops holds a slot until its hive serves again, and no more
//     slots are held than the budget allows.
//   - An automatic rollback does not stop the last serving instance.
//   - Every "healthy", "rolled back" and "All is well" is true.
//   - An instance starts with the files and the secret that were shipped, and is never killed, since
//     every version stops within its stop.timeout.
//
// [appOperator.revive] checks the remaining rule, that a dead app soon serves a good version.

const (
	// The timing of webapp.
	webStartDelay, webSlowStop = 400 * time.Millisecond, 12 * time.Second

	// How soon status shows a failure, according to docs/hives.md.
	failedCheckDelay  = webCheckEvery*105/100 + 2*time.Second
	disconnectedDelay = 30 * time.Second
	// ownStopDelay is how long status may overlook a stop that Muster itself has ordered.
	ownStopDelay = 2 * time.Second

	// restartGap is the longest pause of an instance that keeps restarting.
	restartGap = 35 * time.Second
)

// appBuild identifies what an instance runs. In a pattern, an empty field matches anything.
type appBuild struct{ version, password string }

func (b appBuild) matches(other appBuild) bool {
	return (b.version == "" || b.version == other.version) && (b.password == "" || b.password == other.password)
}

// appInstance is one process of the app. Times are zero until the event has happened.
type appInstance struct {
	appBuild
	hive     string
	pid      int
	files    map[string]string // at its start
	previous *appInstance      // on the same hive

	started, lastServed time.Time
	signalled           time.Time
	servedUntilSignal   bool
	exited              bool      // by itself, or after the signal
	gone                bool      // from the process table
	vouched             time.Time // when status first called it healthy
	tookSlot            time.Time
}

func (i *appInstance) String() string {
	return fmt.Sprintf("%s with %s on %s (pid %d)", i.version, i.password, i.hive, i.pid)
}

// responded reports whether the instance responded successfully at some time between from and to.
func (i *appInstance) responded(from, to time.Time) bool {
	return !i.lastServed.IsZero() && !i.lastServed.Before(from) && !i.started.Add(webStartDelay).After(to)
}

// served is like responded, but false for a version that always fails within a second.
func (i *appInstance) served(from, to time.Time) bool {
	fault := faultOf(i.version)
	return fault != "crash" && fault != "hang" && i.responded(from, to)
}

// appClaim is a statement of Muster that an instance serves.
type appClaim struct {
	text           string
	sent, received time.Time
	hive           string // "" for any
	build          appBuild
	// rolledBack adds that no other build serves, and restored that no hive holds a slot.
	rolledBack, restored bool
}

// operatorEvent is something that the test did.
type operatorEvent struct {
	at    time.Time
	hive  string   // "" for all
	build appBuild // for a request: what the operator asked for; zero for a rollback
}

// appJudge holds the evidence about one app.
type appJudge struct {
	hives     []string
	budget    int
	allowance time.Duration // added to the documented delays, for a busy machine

	instances   []*appInstance // in the order of their starts
	passwords   map[string]bool
	killed      map[int]bool    // pids that the test has killed
	requests    []operatorEvent // commands that change the app
	accepted    []operatorEvent // commands that change one hive, and so bypass the budget
	disconnects []operatorEvent // times at which a hive or the server was down
}

// latest returns the last instance that had started on the hive by then, or nil.
func (j *appJudge) latest(hive string, at time.Time) *appInstance {
	for _, i := range slices.Backward(j.instances) {
		if i.hive == hive && !i.started.After(at) {
			return i
		}
	}
	return nil
}

func happened(events []operatorEvent, hive string, from, to time.Time) bool {
	return slices.ContainsFunc(events, func(e operatorEvent) bool {
		return (e.hive == "" || e.hive == hive) && e.at.After(from) && e.at.Before(to)
	})
}

// knownSince returns the time up to which Muster must have learned what happened on the hive.
func (j *appJudge) knownSince(hive string, at time.Time) time.Time {
	if longest := at.Add(-disconnectedDelay - j.allowance); happened(j.disconnects, hive, longest, at) {
		return longest
	}
	return at.Add(-failedCheckDelay - j.allowance)
}

// slotHolder returns the stopped instance for which the hive holds a slot, or nil.
func (j *appJudge) slotHolder(hive string, at time.Time) *appInstance {
	for i := j.latest(hive, at); i != nil; i = i.previous {
		if !i.tookSlot.IsZero() && !i.tookSlot.After(at) {
			return i
		} else if i.served(time.Time{}, at) {
			break
		}
	}
	return nil
}

// isProtected reports whether Muster must treat the instance as serving. It need not if the hive has
// only just recovered from a fault that Muster did not cause.
func (j *appJudge) isProtected(i *appInstance, at time.Time) bool {
	switch p := i.previous; {
	case !i.served(at.Add(-restartGap), at):
		return false
	case !i.vouched.IsZero() && i.vouched.Before(at), i.served(time.Time{}, j.knownSince(i.hive, i.lastServed)):
		return true
	case p == nil:
		return false
	default:
		return j.slotHolder(i.hive, i.started) != nil || p.appBuild == i.appBuild && p.signalled.IsZero() && j.isProtected(p, i.started)
	}
}

// judgeStop judges that Muster has ended an instance, or its restarts. Call it in the order of events.
func (j *appJudge) judgeStop(i *appInstance, at time.Time) error {
	if !j.isProtected(i, at) || happened(j.accepted, i.hive, at.Add(-failedCheckDelay-j.allowance), at) {
		return nil
	}
	var holders []*appInstance
	for _, hive := range j.hives {
		if holder := j.slotHolder(hive, at); holder != nil && hive != i.hive {
			holders = append(holders, holder)
		}
	}
	if i.tookSlot = at; len(holders) >= j.budget {
		return fmt.Errorf("the budget is %d, but Muster stopped %v while nothing had replaced %v", j.budget, i, holders)
	}
	return nil
}

func (j *appJudge) judgeSignal(i *appInstance) error {
	if !i.servedUntilSignal {
		return nil
	}
	return j.judgeStop(i, i.signalled)
}

func (j *appJudge) judgeStart(i *appInstance) error {
	settings := appSettings(i.version)
	if !j.passwords[i.password] || i.files["password"] != i.password || i.files["a.conf"] != settings || i.files["b.conf"] != settings {
		return fmt.Errorf("%v did not start with what was shipped: %q", i, i.files)
	}
	switch p := i.previous; {
	case p == nil || p.appBuild == i.appBuild:
	case p.signalled.IsZero() && faultOf(p.version) == "flaky": // it was between two runs
		return j.judgeStop(p, i.started)
	case !p.tookSlot.IsZero() && j.isAutomaticRollback(p, i) && !j.anotherServed(p):
		return fmt.Errorf("an automatic rollback to %s stopped the last serving instance, %v", i.version, p)
	}
	return nil
}

// isAutomaticRollback reports whether Muster replaced what the operator last asked for.
func (j *appJudge) isAutomaticRollback(from, to *appInstance) bool {
	for _, r := range slices.Backward(j.requests) {
		if r.at.Before(to.started) {
			return r.at.Before(from.started) && r.build.matches(from.appBuild) && !r.build.matches(to.appBuild)
		}
	}
	return false
}

func (j *appJudge) anotherServed(stopped *appInstance) bool {
	return slices.ContainsFunc(j.instances, func(i *appInstance) bool {
		return i.hive != stopped.hive && i.served(time.Time{}, stopped.signalled) && j.mayAppearServing(i, stopped.signalled, stopped.signalled)
	})
}

// mayAppearServing reports whether the instance served between from and to, or so shortly before that
// Muster need not know better.
func (j *appJudge) mayAppearServing(i *appInstance, from, to time.Time) bool {
	if i.servedUntilSignal {
		return i.responded(from.Add(-ownStopDelay), to)
	}
	if faultOf(i.version) == "hang" {
		from = from.Add(-webCheckTimeout)
	}
	return i.responded(j.knownSince(i.hive, from), to)
}

// judgeEnd judges an instance that has left the process table.
func (j *appJudge) judgeEnd(i *appInstance) error {
	if i.exited || j.killed[i.pid] {
		return nil
	}
	return fmt.Errorf("%v was killed, although it stops within its stop.timeout", i)
}

func (j *appJudge) judgeClaim(c appClaim) error {
	isTrue := false
	for _, i := range j.instances {
		switch {
		case c.hive != "" && c.hive != i.hive:
		case c.build.matches(i.appBuild) && j.mayAppearServing(i, c.sent, c.received):
			if isTrue = true; c.hive != "" && i.vouched.IsZero() && i.served(c.received, c.sent) {
				i.vouched = c.received
			}
		case c.rolledBack && !c.build.matches(i.appBuild) && i.served(c.received, c.sent):
			return fmt.Errorf("status said %q while %v served", c.text, i)
		}
	}
	if !isTrue {
		return fmt.Errorf("status said %q, but no instance of %v served there", c.text, c.build)
	}
	for _, hive := range j.hives {
		if holder := j.slotHolder(hive, c.received); c.restored && holder != nil && holder.tookSlot.Before(c.sent) {
			return fmt.Errorf("status said %q, but nothing had replaced %v", c.text, holder)
		}
	}
	return nil
}
