package wire

import "time"

// This file defines the messages of apps. An app's agent has the app's name.

const (
	// App is the name of the function that manages apps.
	App = "app"
	// BucketApps stores each app under its name.
	BucketApps = "muster_apps"
	// KeyAppsRestore is the key in [BucketApps] that holds the latest restore, as a [Restored] with its ID.
	KeyAppsRestore = "_restore"

	// HeaderApp is like [HeaderRollout], for a request that the app function sends.
	HeaderApp = "Muster-App"
	// ByApp, followed by the app's name, is recorded as the author of such a request's change.
	ByApp = "app:"

	// AppNameMax is the maximum length of an app's name. The names of its rollouts are longer.
	AppNameMax = 40
)

// AppApply is the request body of app.apply and app.plan.
type AppApply struct {
	Select  map[string]string `json:"select"` // the app runs on the hives that have all of these labels
	Config  Config            `json:"config"`
	Rollout AppRollout        `json:"rollout,omitzero"`
	// Release is a command that runs once for each new config, on one hive, before its rollout.
	Release []string `json:"release,omitzero" numbers:"as text" empty:"allowed"`
	// Schedule, if set, has the config's command run on one hive at each tick, instead of on all hives all the time.
	Schedule string `json:"schedule,omitzero"`
	// MaxHives, if set, is the most hives that may start the app. Further selected hives are held back.
	MaxHives *int `json:"max_hives,omitzero"`
	// Owner names the set of files that defines the app. "" keeps the stored owner.
	Owner string `json:"owner,omitzero"`
	// Prune stops the agents on hives that only an earlier selector matches, once the selected hives
	// are healthy.
	Prune bool `json:"prune,omitzero"`
}

// AppRollout holds the settings of an app's rollouts. They have the meanings and defaults of the
// fields of [RolloutStart].
type AppRollout struct {
	Steps        []string `json:"steps,omitzero" numbers:"as text"`
	MaxUnhealthy *int     `json:"max_unhealthy,omitzero"`
	HealthyFor   string   `json:"healthy_for,omitzero"`
	Deadline     string   `json:"deadline,omitzero"`
	OnFailure    string   `json:"on_failure,omitzero" jsonschema:"enum=halt,enum=rollback"`
}

// OnFailureRollback is the value of [AppRollout.OnFailure] that rolls a failed version back.
const OnFailureRollback = "rollback"

// AppChanged is the reply to the ops that change an app.
type AppChanged struct {
	App     string `json:"app"`
	Version int    `json:"version"` // the version that the hives should now get; 0 if there is none
	Changed bool   `json:"changed"`
	// RollbackTo is set in the reply to app.rollback. It is the good version whose config the hives get.
	RollbackTo int `json:"rollback_to,omitzero"`
}

// AppRollback is the request body of app.rollback.
type AppRollback struct {
	// To is the good version to return to. The default is the last good one or, if that is the newest,
	// the last one with a different config.
	To int `json:"to,omitzero"`
	// OldSecrets also returns to that version's secrets, instead of keeping the ones that are in service.
	OldSecrets bool `json:"old_secrets,omitzero"`
}

// AppPlan is the reply to app.plan. It describes what app.apply would do.
type AppPlan struct {
	AppChanged
	// From is the stored definition, or nil for a new app. Its config is that of the newest version
	// which has not failed or, if there is none, of the failed one.
	From *AppApply `json:"from" jsonschema:"nullable"`
	// To is the resulting definition. Its config names the versions of secrets.
	To         AppApply `json:"to"`
	NewVersion bool     `json:"new_version"`        // a rollout would start
	Releases   bool     `json:"releases,omitzero"`  // the release command would run first
	HeldBack   int      `json:"held_back,omitzero"` // the number of further hives that [AppApply.MaxHives] holds back
	Hives      int      `json:"hives"`              // the number of selected hives
	Starts     int      `json:"starts"`             // how many of them do not run the agent yet
	Replaces   int      `json:"replaces"`           // how many have a config that was set by hand, and would lose it
	// Unselected counts the hives that run the app although the selector does not match them, and
	// UnselectedHives names the first 100. [AppApply.Prune] stops their agents.
	Unselected      int      `json:"unselected"`
	UnselectedHives []string `json:"unselected_hives,omitempty"`
}

// AppRemove is the request body of app.remove.
type AppRemove struct {
	Owner string `json:"owner,omitzero"` // if set, the request fails unless the app has this owner
}

// States of an app.
const (
	AppHealthy     = "healthy"      // at least one hive is healthy, and none has a problem
	AppDegraded    = "degraded"     // some hives are not healthy, or the state of the hives is unknown
	AppWaiting     = "waiting"      // no selected hive can run the app
	AppUpdating    = "updating"     // a rollout or another change to the hives is under way
	AppRollingBack = "rolling_back" // the hives are returning to the last good version
	AppFailed      = "failed"       // the newest version has failed, and any rollback has ended or halted
	AppPaused      = "paused"       // the app was restored from a backup, or its rollout is paused
	AppRemoving    = "removing"     // the agents are being set offline, or their hives have yet to confirm that
	AppUnreadable  = "unreadable"   // the app's record is corrupt
)

// States of an app on one hive.
const (
	AppHiveHealthy     = "healthy"     // in sync with the good version or the one being rolled out
	AppHiveUnhealthy   = "unhealthy"   // out of sync, or crashing repeatedly
	AppHiveSilent      = "silent"      // no recent report
	AppHivePending     = "pending"     // the app has yet to declare, update or stop the agent
	AppHiveDrifted     = "drifted"     // the agent's config or state was changed by hand
	AppHiveUnsupported = "unsupported" // the hive's release lacks a feature that the config needs
	AppHiveUnselected  = "unselected"  // the agent runs, but the selector does not match the hive
	AppHiveDestroyed   = "destroyed"   // the agent is destroyed, and stays so
	AppHiveHeldBack    = "held_back"   // the selector matches, but other hives use up [AppApply.MaxHives]
	AppHiveDrained     = "drained"     // the selector matches, but the hive has a [Drain]
)

// AppLine summarizes an app.
type AppLine struct {
	App   string `json:"app"`
	State string `json:"state"` // one of the App constants, such as [AppHealthy]
	// Version is the newest version, and Good the newest one whose rollout has succeeded, or 0.
	Version int `json:"version"`
	Good    int `json:"good"`
	Hives   int `json:"hives"`   // the number of selected hives
	Healthy int `json:"healthy"` // the number of healthy ones
	// Serving is the number of hives that report the agent up, with any version.
	Serving int `json:"serving"`
	// Down is true if a version has been good, the agent should be up, and no hive can be serving it.
	// State then says what Muster is doing about that.
	Down    bool   `json:"down,omitzero"`
	Silent  int    `json:"silent,omitzero"` // the number of its hives that are not reporting
	Owner   string `json:"owner"`
	Message string `json:"message"` // why the app is not healthy, or what it is waiting for
}

// Apps is the reply to app.list: one page of apps.
type Apps struct {
	Apps []AppLine `json:"apps"`
	Next string    `json:"next"` // [Page.After] for the next page; "" on the last page
}

// AppStatus is the reply to app.status.
type AppStatus struct {
	AppLine
	Select   map[string]string `json:"select"`
	Rollout  string            `json:"rollout"`            // the current or latest rollout, or ""
	Removed  bool              `json:"removed,omitzero"`   // its removal has been requested
	Counts   map[string]int    `json:"counts"`             // the number of hives in each state
	Versions []AppVersion      `json:"versions"`           // the versions that are kept, newest first
	Agents   []AppAgent        `json:"agents"`             // up to 100 hives, those with problems first
	Failures []RolloutHive     `json:"failures,omitempty"` // the hives on which the newest version failed
	Changes  []AppChange       `json:"changes"`            // up to 20, newest first

	// FormerSelects holds the earlier selectors whose hives keep running the app until a prune.
	FormerSelects []map[string]string `json:"former_selects,omitempty"`

	Schedule string    `json:"schedule,omitzero"` // of the good version
	NextRun  time.Time `json:"next_run,omitzero"` // its next tick
	Runs     []AppRun  `json:"runs,omitempty"`    // the last ten of each kind, newest first
}

// AppVersion describes one version of an app.
type AppVersion struct {
	Version    int       `json:"version"`
	State      string    `json:"state" jsonschema:"enum=new,enum=failed,enum=withdrawn,enum=good,enum=previous"`
	Hives      int       `json:"hives"` // the number of hives that are declared to run it
	Created    time.Time `json:"created"`
	By         string    `json:"by"`
	Config     Config    `json:"config"`
	ConfigHash string    `json:"config_hash"` // see [ReportAgent.ConfigHash]
}

// AppAgent is the state of an app on one hive.
type AppAgent struct {
	Hive    string `json:"hive"`
	State   string `json:"state"`   // one of the AppHive constants
	Version int    `json:"version"` // the declared version; 0 if the config is not from a version
	// Restarts and LastExit are those of the agent's current config; see [Observed].
	Restarts int    `json:"restarts"`
	LastExit string `json:"last_exit,omitzero"`
	Detail   string `json:"detail"`
}

// AppChange is one entry of an app's history.
type AppChange struct {
	Time   time.Time `json:"time"`
	By     string    `json:"by"` // "" if Muster made the change, or the user is unknown
	Change string    `json:"change"`
}
