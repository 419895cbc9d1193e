package acceptance

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// A trigger for an unknown function is dead-lettered once, whichever functions run and however many
// replicas see it. A trigger for a known function that is not running stays queued.
func TestUnroutableTriggersAreDeadLettered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replicas := []*replica{startReplica(t, s.URL(), "declare"), startReplica(t, s.URL(), "declare")}
		b := newTriggerClient(t, s.URL())
		waits := b.event("join.reset.r1", "waits", `{}`)
		strays := map[string]string{} // sequence, subject
		for i, subject := range []string{"nosuch.op.a", "nosuch.op.a", "nosuch", "declare", "declares.set.h1.a", "*.op", `q"uote.op`} {
			strays[strconv.FormatUint(b.trigger(subject, "body "+strconv.Itoa(i), "Own", "kept", "Nats-Msg-Id", strconv.Itoa(i)), 10)] = subject
		}
		natstest.Eventually(t, promisedLimit(10*time.Second), "one trigger is left", func() bool { return b.pending() == 1 })
		if first := b.state("MUSTER_TRIGGERS").FirstSeq; first != waits {
			t.Errorf("%d is left, not the one that waits, %d", first, waits)
		}
		for _, m := range b.deadLetters() {
			seq := m.Header.Get("Muster-Stream-Sequence")
			if m.Subject != "muster.dead."+strays[seq] || m.Header.Get("Muster-Error-Code") != "InvalidRequest" || m.Header.Get("Muster-Error") == "" ||
				m.Header.Get("Muster-Deliveries") != "0" || m.Header.Get("Own") != "kept" || !strings.HasPrefix(string(m.Data), "body ") {
				t.Errorf("%s %v: %s", m.Subject, m.Header, m.Data)
			}
			delete(strays, seq)
		}
		if len(strays) > 0 || len(b.deadLetters()) != 7 {
			t.Errorf("%d dead letters, and none of %v", len(b.deadLetters()), strays)
		}
		natstest.Eventually(t, startLimit, "each is counted once", func() bool {
			return triggersOf(t, replicas[0], "dead")+triggersOf(t, replicas[1], "dead") == 7
		})
	})
}

// A replica is killed after publishing the dead letter and before deleting the trigger. The next
// replica finishes without a second dead letter.
func TestUnroutableTrigger_KilledBetweenDeadLetterAndDelete(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		line := natstest.StartProxy(t, s.URL())
		p := serveProcess(t, line.URL(), "declare")
		line.OnClientBytes(func(data []byte) {
			if bytes.Contains(data, []byte("PUB muster.dead.nosuch.op ")) {
				line.DropToClient(true)
			}
		})
		b := newTriggerClient(t, s.URL())
		b.trigger("nosuch.op", "body")
		natstest.Eventually(t, startLimit, "the dead letter is stored", func() bool { return len(b.deadLetters()) == 1 })
		p.signal(syscall.SIGKILL)
		p.waitExit(5 * time.Second)
		if b.pending() != 1 {
			t.Fatalf("%d triggers are left, want the one that was not deleted", b.pending())
		}
		serveProcess(t, s.URL(), "resolve")
		b.waitDrained()
		if dead := b.deadLetters(); len(dead) != 1 {
			t.Errorf("%d letters", len(dead))
		}
	})
}

// Queued triggers are only counted. The replica scans them only if one is unroutable.
func TestUnroutableTriggers_AreScannedOnlyIfOneExists(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		serveProcess(t, s.URL(), "join").killAndCheckLog() // its durable stays
		b := newTriggerClient(t, s.URL())
		const many = 3000
		for i := range many {
			if _, err := b.js.PublishAsync(fmt.Sprintf("muster.trigger.join.reset.r%d", i), nil); err != nil {
				t.Fatal(err)
			}
		}
		<-b.js.PublishAsyncComplete()
		line := natstest.StartProxy(t, s.URL())
		var counted, looked atomic.Int64
		line.OnClientBytes(func(data []byte) {
			counted.Add(int64(bytes.Count(data, []byte("PUB $JS.API.CONSUMER.INFO.MUSTER_TRIGGERS.muster-join "))))
			looked.Add(int64(bytes.Count(data, []byte(`"subjects_filter":"muster.trigger.`))))
		})
		startReplica(t, line.URL(), "declare")
		natstest.Eventually(t, startLimit, "the triggers are counted three times", func() bool { return counted.Load() >= 3 })
		if n := looked.Load(); n > 0 {
			t.Errorf("scanned %d times without an unroutable trigger", n)
		}
		b.trigger("nosuch.op", "")
		natstest.Eventually(t, startLimit, "the unroutable trigger is dead-lettered", func() bool { return len(b.deadLetters()) == 1 && b.pending() == many })
	})
}
