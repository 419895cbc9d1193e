package wire

import "time"

// This file defines runs. A run is one execution of a command on one hive, with an app's files and secrets.

// Kinds of run.
const (
	RunRelease  = "release"  // of [AppApply.Release], before a version's rollout
	RunSchedule = "schedule" // of a scheduled app's command, at a tick or on request
	RunCommand  = "command"  // of the command in an [AppRunStart]
)

// States of a run.
const (
	RunPending   = "pending" // the command has not started
	RunRunning   = "running"
	RunSucceeded = "succeeded"
	RunFailed    = "failed"  // the command could not start, was cancelled, or did not exit with 0
	RunUnknown   = "unknown" // the command may have run in whole or in part; this can change until the run has ended
	RunMissed    = "missed"  // a tick passed without a run
)

// AppRun describes one run of an app.
type AppRun struct {
	Run       int       `json:"run"` // its number
	Kind      string    `json:"kind" jsonschema:"enum=release,enum=schedule,enum=command"`
	State     string    `json:"state" jsonschema:"enum=pending,enum=running,enum=succeeded,enum=failed,enum=unknown,enum=missed"`
	Version   int       `json:"version"`
	Hive      string    `json:"hive"`
	Created   time.Time `json:"created"`
	Ended     time.Time `json:"ended,omitzero"`     // when Muster learned its final state
	ExitCode  *int      `json:"exit_code,omitzero"` // 128 plus its number if a signal ended the command
	Cancelled bool      `json:"cancelled,omitzero"` // it has failed because it was stopped
	By        string    `json:"by,omitzero"`
	Command   []string  `json:"command,omitempty"` // empty for the command of a scheduled app
	Detail    string    `json:"detail"`            // what it waits for, or why it has not succeeded
	ID        string    `json:"id"`                // see [LogQuery.Run]
}

// AppRunStart is the request body of app.run.
type AppRunStart struct {
	// Command is the program and its arguments. Without one, the command of a scheduled app runs now.
	Command []string `json:"command,omitempty" empty:"allowed"`
	Hive    string   `json:"hive,omitzero"` // the default is a hive on which the app is healthy
}

// AppRunCancel is the request body of app.cancel.
type AppRunCancel struct {
	Run int `json:"run"`
}

// AppRunChanged is the reply to app.run and app.cancel.
type AppRunChanged struct {
	App     string `json:"app"`
	Run     int    `json:"run"`
	Changed bool   `json:"changed"`
}

// HiveRun returns the subject on which a hive answers a [RunRequest] for an app.
func HiveRun(hive, app string) string { return Subject(Hive, hive, "run", app) }

// RunRequest asks a hive to advance a run, and for its [RunReply]. It may be repeated at any time, because
// a hive starts the command of an ID at most once.
type RunRequest struct {
	ID      string   `json:"id"`
	Kind    string   `json:"kind"`
	Step    string   `json:"step"`
	Command []string `json:"command,omitempty"`
	// Config is the version of a release. Other runs use the config that the hive has accepted.
	Config Config `json:"config,omitzero"`
}

// Values of [RunRequest.Step].
const (
	RunStepPrepare = "prepare" // get the files, secrets and addresses, but start nothing
	RunStepStart   = "start"   // start the command if it is prepared
	RunStepWatch   = "watch"   // leave the command running, or never start it
	RunStepCancel  = "cancel"  // stop the command, or never start it
)

// RunReply is a hive's state of a run.
type RunReply struct {
	State     string `json:"state"`
	Prepared  bool   `json:"prepared,omitzero"` // with [RunPending]
	ExitCode  *int   `json:"exit_code,omitzero"`
	Cancelled bool   `json:"cancelled,omitzero"`
	Detail    string `json:"detail,omitzero"`
}
