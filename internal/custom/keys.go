package custom

import "time"

// Keys of a function's bucket that the registry reads or purges, besides timers and pending keys.
const (
	OutboxPrefix = "_out."
	CursorPrefix = "_cursor."
	DonePrefix   = "_done."

	// OverdueKey holds a [wire.WaitingWork] while timers are overdue. Only a replica can count them cheaply.
	OverdueKey = "_overdue.timers"
)

const (
	// OverdueAfter is how long a timer must have been due to count as waiting work.
	OverdueAfter = 5 * time.Second
	// OverdueLifetime is how long the value of [OverdueKey] is valid.
	OverdueLifetime = 2 * time.Minute
)
