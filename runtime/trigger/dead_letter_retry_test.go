package trigger

import (
	"testing"
	"time"

	"muster/runtime/queue"
)

// The set is bounded and holds each trigger once. A trigger is claimed only when it is due, and by
// one caller at a time.
func TestUnsentLetters(t *testing.T) {
	now := time.Unix(100, 0)
	u := unsentLetters{byID: map[triggerID]*Delivery{}}
	of := func(seq uint64, size int) *Delivery {
		return &Delivery{Message: &queue.Message{Seq: seq, Stored: now, Data: make([]byte, size)}}
	}
	first, again, late := of(1, 10), of(1, 10), of(2, 10)
	late.due = now.Add(time.Second)
	if !u.add(first) || u.add(again) || !u.add(late) || u.add(of(3, maxUnsentBytes)) {
		t.Errorf("added: %v", u.byID)
	}
	if got := u.claimDue(9, now); len(got) != 1 || got[0] != first {
		t.Errorf("due: %v", got)
	}
	if got := u.claimDue(9, late.due); len(got) != 1 || got[0] != late {
		t.Errorf("due later: %v", got)
	}
	if u.remove(again) || !u.remove(first) || !u.remove(late) || u.bytes != 0 {
		t.Errorf("remaining: %v, with %d bytes", u.byID, u.bytes)
	}
	u.closed = true
	if u.add(first) {
		t.Error("add succeeded after the set was closed")
	}
}
