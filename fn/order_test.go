package fn_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/fn"
	"muster/internal/custom"
	"muster/internal/testing/tier"
	"muster/wire"
)

// toEachReceiver runs a test with sends from the function work to itself, and to another function.
func toEachReceiver(t *testing.T, test func(t *testing.T, w *world, name string, sender, receiver *worker)) {
	for _, name := range []string{"work", "other"} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				sender := newWorker("work", "other.note")
				receiver := sender
				if name == "other" {
					receiver = newWorker(name)
					start(w, receiver.Function)
				}
				test(t, w, name, sender, receiver)
			})
		})
	}
}

func TestSendsToOneRecordArriveInOrder(t *testing.T) {
	tier.Slow(t)
	toEachReceiver(t, func(t *testing.T, w *world, name string, sender, _ *worker) {
		start(w, sender.Function)
		start(w, sender.Function)
		for i := range 60 {
			w.queue("work.send.from", burst{N: 10, First: 10 * i, Op: name + ".note", To: "to", Bytes: i % 2 * 5000})
		}
		if seen := w.awaitCount(name, "to", 600, 20*time.Second).Seen; !slices.IsSorted(seen) {
			t.Errorf("the order is %v", seen)
		}
	})
}

func TestOnlyOrderedSendsWaitForOneThatFails(t *testing.T) {
	tier.Slow(t)
	toEachReceiver(t, func(t *testing.T, w *world, name string, sender, receiver *worker) {
		receiver.isBlocked.Store(true)
		receiver.isRejecting.Store(true)
		first := start(w, sender.Function)
		w.queue("work.send.from", burst{N: 4, Op: name + ".note", To: "to", Ordered: true})
		w.queue("work.send.from", burst{N: 1, First: 8, Op: name + ".note", To: "to"})
		w.awaitCount(name, "to", 1, 3*time.Second)

		first.kill()
		start(w, sender.Function)
		w.queue("work.send.another", burst{N: 1, First: 9, Op: name + ".note", To: "to", Ordered: true})
		w.awaitCount(name, "to", 2, 10*time.Second)

		receiver.isBlocked.Store(false)
		w.awaitCount(name, "to", 5, 10*time.Second)
		w.eventually("the rejected send is a dead letter", func() bool { return len(w.deadLetters()) == 1 })

		receiver.isRejecting.Store(false)
		w.replay(w.deadLetters()[0])
		if seen := w.awaitCount(name, "to", 6, 5*time.Second).Seen; !slices.Equal(seen, []int{8, 9, 0, 2, 3, 1}) {
			t.Errorf("the order is %v", seen)
		}
	})
}

func TestDelayedCopyOfARejectedSendIsRejected(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		start(w, f.Function)
		for _, isRejecting := range []bool{true, false} {
			f.isRejecting.Store(isRejecting)
			w.expect(`"TooHigh"`, "work.note.k", `{"n":1}`, wire.HeaderRequestID, "send", custom.HeaderFinal, "true")
		}
	})
}

func TestOrderedSendsWaitUntilNoReleasedReplicaIsLeft(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		upgrade := w.reportReleasedReplica("work")
		start(w, newCounter("count", nil))
		f := newWorker("work")
		fn.On(f.Function, fn.Source[counter]("count"), func(c *fn.Call, _, after counter) {
			if after.Value == 1 {
				c.Send("work.count", numbered{}, "to")
			} else {
				c.SendOrdered("work.count", numbered{}, "to")
			}
		})
		start(w, f.Function)

		ordered := burst{N: 1, Op: "work.count", To: "to", Ordered: true}.String()
		w.expect("0.0.0+old", "work.send.k", ordered)
		for range 3 {
			w.expect("value", "count.add.k", by(1))
		}

		upgrade()
		w.awaitCount("work", "to", 3, 20*time.Second)
		w.expect("{}", "work.send.k", ordered)
		time.Sleep(2 * time.Second)
		w.awaitCount("work", "to", 4, 0)
	})
}

func TestSendThatFindsNoSpaceIsNotRememberedAsRejected(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.startWithQuota(1_000_000)
		w.fill(0, 100_000)

		header := []string{wire.HeaderRequestID, "send", custom.HeaderFinal, "true"}
		w.expect("no space", "notes.write.late", ofSize(100_000), header...)
		w.expect("bytes", "registry.quota.notes", ofSize(8_000_000))
		w.eventually("the retry succeeds", func() bool { return request(t, w.nc, "notes.write.late", ofSize(100_000), header...) == "{}" })
	})
}

func TestBacklogIsLoadedInBulkAndInOrder(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		const sends = 6000
		f := newWorker("work")
		fn.Change(f.Function, "next", "count in order", func(_ *fn.Call, r *tally, in numbered) (none, error) {
			if in.N == r.Count {
				r.Count++
			}
			return none{}, nil
		})
		start(w, f.Function)
		w.expect(`"paused":true`, "registry.pause.work", "")
		time.Sleep(2 * time.Second)
		w.queue("work.send.from", burst{N: sends, Op: "work.next", To: "to"})

		var reads atomic.Int32
		_, err := w.nc.Subscribe(wire.APIMessageGet("KV_muster_fn_work"), func(*nats.Msg) { reads.Add(1) })
		must(t, err)
		w.expect(`"paused":false`, "registry.resume.work", "")
		w.awaitCount("work", "to", sends, 10*time.Second)
		if reads.Load() > sends/2 {
			t.Errorf("%d reads", reads.Load())
		}
	})
}
