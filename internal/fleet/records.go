package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// decodeObject rejects null, which [json.Unmarshal] reads as an empty record.
func decodeObject[T any](value []byte) (*T, error) {
	if jsontext.Value(value).Kind() != '{' {
		return nil, errors.New("not a JSON object")
	}
	record := new(T)
	if err := json.Unmarshal(value, record); err != nil {
		return nil, err
	}
	return record, nil
}

// DecodeReport decodes a hive's record in [wire.BucketReported].
func DecodeReport(value []byte) (*wire.Report, error) { return decodeObject[wire.Report](value) }

// Labels is a hive's record in [wire.BucketLabels].
type Labels struct {
	wire.LabelRecord
	Rest map[string]jsontext.Value `json:",embed"` // unknown fields, which a writer preserves
}

// DecodeLabels decodes a hive's labels.
func DecodeLabels(value []byte) (*Labels, error) { return decodeObject[Labels](value) }

// Rollout is what other functions read of a record in [wire.BucketRollouts].
type Rollout struct {
	State    wire.RolloutStage
	Agents   map[string]wire.Agent // the change; a patch appears as a config, and no state as "up"
	Blocks   int                   // the number of blocks that list its hives; see [DecodeRolloutHives]
	Replaced []string              // the files and secrets that a rollback needs
}

// DecodeRollout decodes and validates only the fields of [Rollout].
func DecodeRollout(value []byte) (Rollout, error) {
	type stage struct {
		State wire.RolloutStage `json:"state"`
	}
	r, err := decodeObject[struct {
		stage
		Actual stage `json:"actual"` // set for the states that older releases reject
		Plan   struct {
			Agents map[string]wire.Agent `json:"agents"`
		} `json:"plan"`
		Blocks   []uint64 `json:"blocks"`
		Replaced []string `json:"replaced"`
	}](value)
	if err != nil {
		return Rollout{}, err
	}
	state := cmp.Or(r.Actual.State, r.State)
	switch {
	case !slices.Contains(wire.RolloutStages(), state):
		return Rollout{}, fmt.Errorf("unknown state %.64q", state)
	case len(r.Plan.Agents) == 0 || len(r.Blocks) == 0:
		return Rollout{}, errors.New("the rollout has no agents or no hives")
	}
	return Rollout{state, r.Plan.Agents, len(r.Blocks), r.Replaced}, nil
}

// DecodeRolloutHives returns the hives of the block under a [wire.RolloutBlockKey].
func DecodeRolloutHives(value []byte) (names []string, err error) {
	block, err := decodeObject[struct {
		Hives []struct {
			Name string `json:"hive"`
		} `json:"hives"`
	}](value)
	if err != nil {
		return nil, err
	}
	for _, h := range block.Hives {
		names = append(names, h.Name)
	}
	if names == nil || slices.ContainsFunc(names, func(name string) bool { return !wire.ValidName(name) }) {
		return nil, errors.New("the block has no hives, or one with an invalid name")
	}
	return names, nil
}

// App is what other functions read of a record in [wire.BucketApps].
type App struct {
	Candidate AppVersion    `json:"candidate"`
	Good      AppVersion    `json:"good"`
	Previous  AppVersion    `json:"previous"`
	Earlier   []AppVersion  `json:"earlier"` // further targets for a rollback
	Removed   bool          `json:"removed"`
	Paused    bool          `json:"paused"`
	Runs      []wire.AppRun `json:"recent_runs"`
	MaxHives  int           `json:"max_hives"`
	Slots     []struct{}    `json:"slots"` // one for each hive that may run an app with MaxHives
}

// ReleaseHive returns the hive that needs the candidate's files and secrets for its release command, or "".
func (a *App) ReleaseHive() string {
	for _, r := range a.Runs {
		if r.Run == a.Candidate.ReleaseRun && r.Ended.IsZero() {
			return r.Hive
		}
	}
	return ""
}

// AppVersion is the zero value if the app has no such version.
type AppVersion struct {
	Number     int         `json:"version"`
	Config     wire.Config `json:"config"`
	Failure    string      `json:"failure"`     // of a candidate
	RollBack   bool        `json:"roll_back"`   // of a candidate
	ReleaseRun int         `json:"release_run"` // of a candidate
}

// DecodeApp decodes and validates only the fields of [App].
func DecodeApp(value []byte) (*App, error) {
	a, err := decodeObject[App](value)
	if err == nil && a.Candidate == (AppVersion{}) && a.Good == (AppVersion{}) {
		return nil, errors.New("the app has no version")
	}
	return a, err
}
