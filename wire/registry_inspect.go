package wire

import (
	"encoding/json"
	"time"
)

// This file defines the registry's ops that inspect one custom function. Their keys are not escaped.

// FunctionStatus is the reply to registry.status.
type FunctionStatus struct {
	CustomFunction
	State string `json:"state"` // such as [FunctionHealthy]
	// The triggers and the effects that are queued, running or waiting for a retry. Triggers include
	// sends to the function, results, and messages on its subjects. Effects include fetches, and sends whose
	// reply the function awaits.
	WaitingTriggers uint64 `json:"waiting_triggers"`
	WaitingEffects  uint64 `json:"waiting_effects"`
	// DeadLetters is a lower bound if they are on more than 10,000 subjects.
	DeadLetters uint64          `json:"dead_letters"`
	Schedules   []FunctionTimer `json:"schedules"` // their next ticks, soonest first
	See         string          `json:"see"`       // the command to run next, or ""

	Waiting    []WaitingWork `json:"waiting,omitempty"`
	Uncounted  []string      `json:"uncounted,omitempty"`   // what Waiting and the counts above may lack
	StorageUse []StorageUse  `json:"storage_use,omitempty"` // the largest kind first
}

// Default and maximum of [FunctionHistoryQuery.Limit] and [FunctionTimersQuery.Limit].
const (
	InspectDefault = 20
	InspectMax     = 256
)

// FunctionHistoryQuery is the request body of registry.history.
type FunctionHistoryQuery struct {
	Key    string `json:"key,omitempty" empty:"of all keys"`
	Before uint64 `json:"before,omitzero"` // [FunctionHistory.Next] of the previous page
	Limit  int    `json:"limit,omitzero"`  // a page may be shorter, to fit a message and its deadline
}

// FunctionHistory is the reply to registry.history.
type FunctionHistory struct {
	Function string         `json:"function"`
	Changes  []RecordChange `json:"changes"` // newest first
	Next     uint64         `json:"next"`    // 0 on the last page
	// Discarded means that this is the last page, and that older changes are no longer stored.
	Discarded bool `json:"discarded"`
}

// RecordChange is one revision of a custom function's record.
type RecordChange struct {
	Time     time.Time `json:"time"`
	Key      string    `json:"key"`
	Revision uint64    `json:"revision"`
	By       string    `json:"by"`                // the author, according to the function; "" if unknown
	Requests int       `json:"requests,omitzero"` // set if the revision combines several
	Deleted  bool      `json:"deleted,omitzero"`
	// Error is [CorruptRecord] or [TooLarge] if Record had to be left out.
	Error  Code            `json:"error_code,omitempty"`
	Record json.RawMessage `json:"record,omitempty"` // after the change
}

// FunctionTimersQuery is the request body of registry.timers.
type FunctionTimersQuery struct {
	Key   string `json:"key,omitempty" empty:"of all keys"`
	Limit int    `json:"limit,omitzero"`
}

// FunctionTimers is the reply to registry.timers. It may lack a timer that was set during the request.
type FunctionTimers struct {
	Function string `json:"function"`
	Waiting  int    `json:"waiting"` // all timers and ticks that match, including those beyond the limit
	// Complete is false if the deadline did not allow reading all timers. Sooner ones may then exist.
	Complete bool            `json:"complete"`
	Timers   []FunctionTimer `json:"timers"` // soonest first
}

// FunctionTimer is a waiting timer, or the next tick of a schedule.
type FunctionTimer struct {
	Due      time.Time `json:"due,omitzero"`
	Key      string    `json:"key"`
	Op       string    `json:"op"`
	Timer    string    `json:"timer,omitempty"`      // its name, unless it is a tick
	Schedule string    `json:"schedule,omitempty"`   // of a tick, such as "0 3 * * *"
	Error    Code      `json:"error_code,omitempty"` // [CorruptRecord] if it cannot be decoded
}
