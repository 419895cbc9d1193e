package spec

import (
	"context"
	"time"

	"muster/wire"
)

// Worker is work that a function does on the records of a bucket: each revision is a work item, and the last one of a key
// is worked on, step by step, by one replica at a time in the ordinary case. Two may meet; a step must bear that.
//
// A step that changes the record ends the item: the new revision is the next one. A replica that dies leaves its items
// to the others, which get them after [queue.AckWait]; one that was stopped for that long goes on with nothing: under the context of a
// step, a store writes nothing then and nobody is asked anything.
type Worker struct {
	Bucket  BucketSpec
	Durable string              // name of the consumer that hands out the items
	Wake    BucketSpec          // a change in this bucket makes waiting items be looked at at once
	Heard   func(wire.Revision) // is told of each revision there, in every replica, and must not wait; may be nil
	Step    func(ctx context.Context, key string, a Attempt) Progress

	// Handover, if set, is how soon the others get an item, whether its replica has died or is slow. It is for steps that release.
	Handover time.Duration
}

// Attempt tells how often and for how long a revision was worked on before, on this replica.
type Attempt struct {
	Revision uint64        // a newer one of the record is an item of its own, perhaps another replica's
	N        int           // looks since it came, or since waiting items were woken
	Age      time.Duration // since it came, without time in which this replica stood still
	Trace    string        // traceparent of the revision, for the next one to carry on; "" while no spans are made
}

// Progress is what a step came to.
type Progress struct {
	Changed bool          // the record was changed, its new revision goes on
	Did     string        // the stage that it has brought on, one of a few: the name of its span. "" makes none
	Wait    time.Duration // look again after this; 0 and not Changed: finished until the record changes
	Release bool          // the queue has it while it waits, so this replica may die meanwhile. [Attempt] begins anew, and nothing wakes it
}
