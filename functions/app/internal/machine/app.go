// Package machine makes all decisions about an app. It is deterministic and does no I/O.
//
// [App] is the stored record, and requests.go has the changes that users can make to it. [Decide]
// compares the record with the hives and with the app's rollouts. It either advances the record or
// returns requests for the declare and rollout functions, so a decision is always saved before it is
// acted on. [Status] describes the same comparison to users.
//
// The record's size has a limit that does not depend on the fleet. The state of the app on a hive is an
// [agentconfig.Stamp] in the agent's config, which is written atomically with the change that it describes.
//
// Invariants:
//
//   - A hive gets a version that is not good only from a rollout.
//   - The config of an agent that is up is replaced only by a rollout.
//   - A catch-up that completes an automatic rollback leaves one instance until the good version serves.
//   - A version that is failing on one hive reaches no further healthy hive through a catch-up.
//   - An agent is stopped only if the app is removed, if the hive's own labels have changed, if the
//     hive is drained, or by a prune after the selected hives are healthy.
//   - A version with a release command reaches no hive before that has succeeded, and gets at most one run of it.
//   - The app starts no agent that would exceed max_hives.
//   - A destroyed agent is never changed. A state that was set by hand is kept while the hive is selected.
package machine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// App is the stored state of an app. The zero value stands for an app that does not exist.
type App struct {
	ID       string          `json:"id"` // distinguishes apps that reuse a name
	Owner    string          `json:"owner,omitzero"`
	Select   Selector        `json:"select"`
	Policy   wire.AppRollout `json:"policy,omitzero"`
	Release  []string        `json:"release,omitempty"`
	MaxHives int             `json:"max_hives,omitzero"` // 0 for no limit
	Slots    []Slot          `json:"slots,omitempty"`    // with MaxHives: the hives that may run the app, in sorted order

	Runs     []Run     `json:"recent_runs,omitempty"` // newest first
	LastRun  int       `json:"last_run,omitzero"`     // the number of the latest run
	Schedule string    `json:"schedule,omitzero"`     // the schedule that NextTick belongs to
	NextTick time.Time `json:"next_tick,omitzero"`    // the first tick that has neither been started nor missed

	// Former holds earlier selectors. The hives that they match keep running the app until Prune takes
	// effect, so that a typo in a selector stops nothing.
	Former []Selector `json:"former,omitempty"`
	Prune  bool       `json:"prune,omitzero"`

	// At least one of Candidate and Good is set. Other functions read the configs of all versions.
	Candidate *Candidate `json:"candidate,omitzero"` // the newest version, until it is good or withdrawn
	Good      *Version   `json:"good,omitzero"`
	Previous  *Version   `json:"previous,omitzero"` // the good version before Good
	Earlier   []Version  `json:"earlier,omitempty"` // older good versions, newest first; see [App.promote]
	Versions  int        `json:"versions"`          // the number of the latest version

	Rollout *Rollout  `json:"run,omitzero"`      // the rollout that the app is following
	Named   int       `json:"runs,omitzero"`     // how many rollouts have been named since the latest version
	Last    string    `json:"last,omitzero"`     // the latest rollout that has ended; kept for operators
	Retired []Retired `json:"retired,omitempty"` // rollouts to cancel and remove

	// Converging, Reverting and Behind say which hives must catch up with Good. On any other hive, another
	// version is an operator's change, such as an undo, and stays. Once few hives are left, Behind
	// replaces the two flags.
	Converging bool      `json:"converging,omitzero"`  // all hives, after Good's rollout
	Reverting  bool      `json:"reverting,omitzero"`   // those with a newer version, after a rollback
	Behind     []string  `json:"behind,omitempty"`     // these, in sorted order
	CatchUpAt  time.Time `json:"catch_up_at,omitzero"` // no catch-up rollout starts before this time
	// CatchUpFailure is why the latest catch-up has failed. No other starts until the next apply.
	CatchUpFailure  string             `json:"catch_up_failure,omitzero"`
	CatchUpFailures []wire.RolloutHive `json:"catch_up_failures,omitempty"` // kept when it is retried

	ChangedAt time.Time `json:"changed_at"` // time of the latest entry of Changes
	// WithdrawnAt is when a rollback was last requested that needed no new version. Such a rollback may
	// end at once, and a repeat of its request must not go back further.
	WithdrawnAt time.Time `json:"withdrawn_at,omitzero"`

	Removed bool   `json:"removed,omitzero"`
	Paused  bool   `json:"paused,omitzero"`  // restored from a backup
	Restore string `json:"restore,omitzero"` // the ID of the latest restore
	Problem string `json:"problem,omitzero"` // why the app's latest requests failed

	Changes []wire.AppChange          `json:"changes"` // newest first
	Rest    map[string]jsontext.Value `json:",embed"`  // fields of newer releases
}

// Version is a numbered config. The config is canonical, has pinned secrets and has its [agentconfig.Stamp].
type Version struct {
	Number  int         `json:"version"`
	Config  wire.Config `json:"config"`
	Created time.Time   `json:"created"`
	By      string      `json:"by,omitzero"`
}

// Candidate is a version that is not good.
type Candidate struct {
	Version
	Restores     int                `json:"restores,omitzero"` // the version whose config it has, if a rollback has created it
	Serves       bool               `json:"serves,omitzero"`   // it is healthy on a hive, so its secrets are in service
	Failure      string             `json:"failure,omitzero"`  // why it has failed; "" while it may still become good
	Failures     []wire.RolloutHive `json:"failures,omitempty"`
	RollBack     bool               `json:"roll_back,omitzero"`     // its rollout must be rolled back
	NeedsRelease bool               `json:"needs_release,omitzero"` // its release command has yet to succeed
	ReleaseRun   int                `json:"release_run,omitzero"`   // the number of that run, once there is one
	// RollbackFailed means that a rollback has halted, so the good version may no longer work.
	RollbackFailed bool `json:"rollback_failed,omitzero"`
	RolledBack     bool `json:"rolled_back,omitzero"` // and that has ended
	Withdrawn      bool `json:"withdrawn,omitzero"`   // it is forgotten once it is rolled back
}

// isLive reports whether c exists and may still become good.
func (c *Candidate) isLive() bool { return c != nil && c.Failure == "" && !c.RollBack }

// Rollout is the state of one of the app's rollouts.
type Rollout struct {
	Name string `json:"name"`
	// CatchUp means that the rollout brings Good to the hives that missed it. Otherwise it is the
	// Candidate's.
	CatchUp   bool `json:"catch_up,omitzero"`
	Reserved  bool `json:"reserved,omitzero"` // no other rollout had the name, so it may be started
	Started   bool `json:"started,omitzero"`
	Returning bool `json:"returning,omitzero"` // it has been seen rolling back
}

// Retired is a rollout that the app no longer follows.
type Retired struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
}

// Selector holds the labels that a hive must have.
type Selector map[string]string

// Matches reports whether labels include all of the selector's.
func (s Selector) Matches(labels map[string]string) bool {
	for key, value := range s {
		if labels[key] != value {
			return false
		}
	}
	return len(s) > 0
}

// RequestTimeout limits each request that results from a decision. After settleTime, every request
// that was based on an earlier record has therefore been applied or has expired.
const (
	RequestTimeout = 4 * time.Second
	settleTime     = RequestTimeout + time.Second
)

// Exists reports whether a describes an app.
func (a *App) Exists() bool { return a.ID != "" }

// Clone returns a copy that shares nothing that this package modifies in place.
func (a *App) Clone() *App {
	c := *a
	c.Former, c.Retired, c.Runs = slices.Clone(a.Former), slices.Clone(a.Retired), slices.Clone(a.Runs)
	if a.Candidate != nil {
		c.Candidate = new(*a.Candidate)
	}
	if a.Rollout != nil {
		c.Rollout = new(*a.Rollout)
	}
	return &c
}

// Encode returns the stored form of a.
func (a *App) Encode() []byte {
	value, err := json.Marshal(a, json.Deterministic(true), jsontext.PreserveRawStrings(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		panic(err) // unreachable: every config was parsed as JSON
	}
	return value
}

// Decode parses a stored app.
func Decode(value []byte) (*App, error) {
	a := &App{}
	if err := json.Unmarshal(value, a); err != nil {
		return nil, err
	}
	switch {
	case !a.Exists() || len(a.Select) == 0 || a.Candidate == nil && a.Good == nil:
		return nil, errors.New("the app has no id, selector or version")
	case a.Rollout != nil && (!wire.ValidName(a.Rollout.Name) || a.Rollout.CatchUp && a.Good == nil || !a.Rollout.CatchUp && a.Candidate == nil):
		return nil, errors.New("the app's rollout has no valid name or no version")
	case slices.ContainsFunc(a.Runs, func(r Run) bool { return r.isActive() && !wire.ValidName(r.Hive) }):
		return nil, errors.New("a run of the app has no valid hive")
	}
	return a, nil
}

// Rollouts returns the names of the rollouts whose status [Decide] needs.
func (a *App) Rollouts() (names []string) {
	if a.Rollout != nil {
		names = append(names, a.Rollout.Name)
	} else if a.isConverging() && a.Last != "" {
		names = append(names, a.Last)
	}
	for _, r := range a.Retired {
		names = append(names, r.Name)
	}
	return names
}

// Wanted returns the number of the version that the hives should get, or 0 if there is none.
func (a *App) Wanted() int {
	if a.Candidate.isLive() {
		return a.Candidate.Number
	}
	return a.Good.number()
}

func (v *Version) number() int {
	if v == nil {
		return 0
	}
	return v.Number
}

const maxChanges = 20

// record adds an entry to the app's history.
func (a *App) record(now time.Time, by, format string, args ...any) {
	entry := wire.AppChange{Time: now.UTC(), By: by, Change: fmt.Sprintf(format, args...)}
	a.ChangedAt, a.Changes = entry.Time, append([]wire.AppChange{entry}, a.Changes[:min(len(a.Changes), maxChanges-1)]...)
}

func (a *App) isSettled(now time.Time) bool { return now.Sub(a.ChangedAt).Abs() >= settleTime }

func (a *App) retire(name string, now time.Time) {
	if name != "" && !slices.ContainsFunc(a.Retired, func(r Retired) bool { return r.Name == name }) {
		a.Retired = append(a.Retired, Retired{name, now.UTC()})
	}
}

// retireRollout stops following the current rollout, and has it cancelled.
func (a *App) retireRollout(now time.Time) {
	if a.Rollout != nil {
		a.retire(a.Rollout.Name, now)
		a.Rollout = nil
	}
}
