package custom

import (
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// This file defines how a replica loads its function's timers through the registry.

const (
	// TimerPrefix starts the key of a timer. The record's key and the timer's name follow.
	TimerPrefix = "_timer."
	// TimerKeys matches the keys of all timers.
	TimerKeys = TimerPrefix + "*.*"

	// SchedulePrefix starts the key that holds a schedule's next [Tick]. The schedule's id follows.
	SchedulePrefix = "_schedule."
	// ScheduleKeys matches those keys.
	ScheduleKeys = SchedulePrefix + "*"
)

// Tick is the next run of a schedule.
type Tick struct {
	When string    `json:"when"` // the schedule, as its author wrote it
	Op   string    `json:"op"`
	Key  string    `json:"key"` // as typed
	Due  time.Time `json:"due"`
}

// TimerPage holds consecutive revisions of a function's timers. It never shows that there are no
// more: only the bucket's leader knows that.
type TimerPage struct {
	Changes []TimerChange `json:"changes"`
	Last    uint64        `json:"last"` // the revision of the last of them
}

// TimerChange is one revision of a timer, without its request.
type TimerChange struct {
	Key     string `json:"key"`          // in the bucket
	Due     int64  `json:"due,omitzero"` // Unix time in milliseconds
	Removed bool   `json:"removed,omitzero"`
}

// TimerChangeOf summarizes a revision of a timer. An unreadable timer is due, so that the attempt to
// fire it reports it.
func TimerChangeOf(r wire.Revision) TimerChange {
	var timer struct {
		Due time.Time `json:"due"`
	}
	if r.Marker || json.Unmarshal(r.Value, &timer) != nil {
		return TimerChange{Key: r.Key, Removed: r.Marker}
	}
	return TimerChange{Key: r.Key, Due: CeilMilli(timer.Due)}
}

// CeilMilli returns t as Unix time in milliseconds, rounded up so that no timer is early.
func CeilMilli(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }

// IsInternalTimer reports whether a key of the bucket holds one of Muster's own timers.
func IsInternalTimer(key string) bool {
	return strings.HasPrefix(key[strings.LastIndexByte(key, '.')+1:], "_")
}
