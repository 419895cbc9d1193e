package spec

import (
	"time"

	"muster/wire"
)

// StreamSpec describes one of Muster's JetStream streams, other than those that back buckets.
// Package kv derives the stream's config from it.
type StreamSpec struct {
	Name        string
	Description string // stored in NATS as part of the config, so it must not change
	Subjects    []string
	Sources     []BucketSpec  // buckets from which the stream copies every write, as an event
	Queue       bool          // work queue retention: acknowledged messages are deleted
	Keep        time.Duration // initial maximum age of messages; an operator may change it
	Duplicates  time.Duration // window in which JetStream deduplicates messages by id
}

// Muster's streams.
var (
	// Events holds one CloudEvent for each write to its source buckets. After the stream's leader
	// changes, the new leader may copy the last few writes again. It resumes copying within 30 s,
	// so the duplicate window is long enough to drop the repeats.
	Events = StreamSpec{
		Name: wire.StreamEvents, Description: "every revision of every record, an event each",
		Sources: eventful, Keep: 30 * 24 * time.Hour, Duplicates: 2 * time.Minute,
	}
	// Triggers holds pending triggers. A trigger expires after Keep if no replica consumes it.
	Triggers = StreamSpec{
		Name: wire.StreamTriggers, Description: "requests without a caller, until they are done",
		Subjects: []string{wire.AllTriggers()}, Queue: true, Keep: 30 * 24 * time.Hour, Duplicates: 10 * time.Minute,
	}
	// Dead holds dead letters. If a process dies after storing a dead letter but before acking the
	// trigger, the trigger is redelivered and dead-lettered again. The duplicate window outlasts that
	// redelivery, so the second copy is dropped. A trigger that an operator replayed is a new message,
	// and gets its own dead letter if it fails again.
	Dead = StreamSpec{
		Name: wire.StreamDead, Description: "triggers that failed for good; see muster dead --help",
		Subjects: []string{wire.DeadSubjects()}, Keep: 90 * 24 * time.Hour, Duplicates: 24 * time.Hour,
	}
)
