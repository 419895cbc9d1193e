package trigger

import (
	"time"

	"muster/runtime/queue"
)

// unsentLetters holds permanently failed triggers whose dead letters are not stored yet, usually
// because JetStream is out of storage. This replica keeps the triggers and retries the publish,
// because another replica that received them would not have the failure reason. Kept triggers do
// not count towards the limit on triggers in progress (Delivery.puller), so they do not block other
// triggers. Triggers.mu guards all fields.
type unsentLetters struct {
	byID   map[triggerID]*Delivery
	bytes  int  // total size of the deliveries
	closed bool // the process is shutting down, so add fails
}

// triggerID identifies a trigger across redeliveries. It includes the time at which the trigger was
// stored, because a recreated stream reuses sequence numbers.
type triggerID struct {
	seq         uint64
	storedNanos int64
}

const (
	maxUnsentBytes = 64 << 20 // per service and replica; triggers beyond it are requeued
	retryBatchSize = 100      // dead letters published in each periodic retry
)

func (d *Delivery) id() triggerID { return triggerID{d.Seq, d.Stored.UnixNano()} }

// add adds d and reports whether it did. It fails if u is closed, is full or already has the
// trigger.
func (u *unsentLetters) add(d *Delivery) bool {
	size := d.Size()
	if u.closed || u.byID[d.id()] != nil || u.bytes+size > maxUnsentBytes {
		return false
	}
	u.byID[d.id()] = d
	u.bytes += size
	return true
}

// remove removes d and reports whether it was present.
func (u *unsentLetters) remove(d *Delivery) bool {
	if u.byID[d.id()] != d {
		return false
	}
	delete(u.byID, d.id())
	u.bytes -= d.Size()
	return true
}

// claimDue returns up to n deliveries whose dead letter is due by the given time and is not being
// published, and sets their sending flag. The order is random, so that a dead letter whose publish
// always fails does not block the others.
func (u *unsentLetters) claimDue(n int, by time.Time) []*Delivery {
	var claimed []*Delivery
	for _, d := range u.byID {
		if len(claimed) == n {
			break
		}
		if !d.sending && !d.due.After(by) {
			d.sending = true
			claimed = append(claimed, d)
		}
	}
	return claimed
}

// keepForRetry handles a failure to publish d's dead letter. It keeps d in t.unsent if possible,
// and otherwise returns the trigger to the work queue.
func (t *Triggers) keepForRetry(d *Delivery, cause error) {
	t.mu.Lock()
	wasUnsent := t.unsent.byID[d.id()] == d
	kept := wasUnsent && !t.unsent.closed || t.unsent.add(d)
	alreadyLogged := d.publishFailed
	d.publishFailed, d.sending = true, d.sending && !kept
	// due is set only if this replica lacks the real failure reason. Postpone the publish again by
	// two heartbeat intervals. A replica that has the reason retries once per interval, and so can
	// store its more informative dead letter first.
	if !d.due.IsZero() {
		d.due = time.Now().Add(2 * queue.HeartbeatInterval)
	}
	t.mu.Unlock()
	if !alreadyLogged {
		t.log.Warn("cannot store dead letter; retrying", "subject", d.Subject, "sequence", d.Seq, "cause", cause)
	}
	switch {
	case !kept:
		d.requeue()
	case !wasUnsent:
		d.release() // free the slot that d occupied
	}
}

// retryUnsent publishes up to n unsent dead letters. Each successful publish then retries one more
// dead letter.
//
// If the connection was interrupted since a trigger was delivered, another replica may have
// received the trigger and succeeded, and a dead letter would be wrong. Such a trigger is requeued
// instead, unless it has reached maxDeliveries. The requeue has no effect if the other replica has
// acked the trigger; otherwise the trigger runs again.
func (t *Triggers) retryUnsent(n int) {
	t.mu.Lock()
	claimed := t.unsent.claimDue(n, time.Now())
	t.mu.Unlock()
	for _, d := range claimed {
		// both count connects and disconnects: Link at delivery, Changes now
		if !d.isLastAttempt(time.Now()) && d.Link != t.link.Changes.Load() {
			d.requeue()
			continue
		}
		d.publishDeadLetter()
	}
}

// requeueUnsent returns the unsent triggers to the work queue for other replicas. It is called on
// shutdown.
func (t *Triggers) requeueUnsent() {
	t.mu.Lock()
	t.unsent.closed = true
	all := t.unsent.claimDue(len(t.unsent.byID), time.Now().Add(2*queue.HeartbeatInterval)) // include the delayed ones
	t.mu.Unlock()
	for _, d := range all {
		d.requeue()
	}
}
