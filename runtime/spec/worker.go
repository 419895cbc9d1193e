package spec

import (
	"context"
	"time"

	"muster/wire"
)

// Worker describes background work that is driven by the keys of a bucket, like a Kubernetes
// controller. A durable consumer delivers the latest revision of each key, as a work item, to one
// replica. That replica calls Step repeatedly until the item is finished. A step that writes the key
// finishes the item, and the new revision becomes the next item.
//
// Normally only one replica works on a key at a time, but Step must tolerate two doing so. If a
// replica dies, its items are redelivered to other replicas after the consumer's ack wait. If a
// replica was merely suspended for that long, it abandons its items: writes and requests under the
// step's context then fail.
type Worker struct {
	Bucket  BucketSpec
	Durable string     // name of the durable consumer
	Wake    BucketSpec // optional: a change in this bucket ends the [Progress.Wait] of all items
	// Heard, if not nil, is called on every replica with each revision in the Wake bucket. It must
	// not block.
	Heard func(wire.Revision)
	// Step does one unit of work on the key.
	Step func(ctx context.Context, key string, a Attempt) Progress

	// Handover, if set, replaces the default ack wait of 10 s. After that time an item is
	// redelivered to another replica, whether the first replica has died or is only slow. It is
	// meant for workers whose steps set [Progress.Release], and so hold an item only during a step.
	Handover time.Duration
}

// Attempt describes the work item for which Step is called, and this replica's earlier work on it.
type Attempt struct {
	// Revision identifies the item. A newer revision of the same key is a separate item, which may
	// go to another replica.
	Revision uint64
	// N is the number of earlier steps since the item was delivered, or was last woken through
	// [Worker.Wake].
	N int
	// Age is the time since the item was delivered, excluding any time for which this replica was
	// stalled, for example suspended.
	Age time.Duration
	// Trace is the revision's W3C traceparent, for the step to copy to the next revision. It is ""
	// if tracing is off.
	Trace string
}

// Progress is the result of a step. The zero value means that there is nothing to do until the key
// changes again.
type Progress struct {
	// Changed means that the step wrote the key. Work continues with the new revision.
	Changed bool
	// Did names the stage that the step completed, from a small fixed set. It becomes the name of a
	// trace span. If it is "", no span is recorded.
	Did string
	// Wait, if not 0, is the delay until the next step for this item. If it is 0, the item is
	// finished.
	Wait time.Duration
	// Release returns the item to JetStream, which redelivers it to any replica after Wait. The
	// item is then not delayed if this replica dies meanwhile. [Worker.Wake] cannot end the wait of
	// a released item, and its [Attempt.N] and [Attempt.Age] restart when it is redelivered.
	Release bool
}
