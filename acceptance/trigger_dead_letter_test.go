package acceptance

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// withReadLatency returns the URL of a proxy that delays reads of declarations by a millisecond.
// Without latency no deadline passes in fake time, however short it is.
func withReadLatency(t *testing.T, url string) string {
	line := natstest.StartProxy(t, url)
	line.OnClientBytes(func(b []byte) {
		if bytes.Contains(b, []byte(wire.APIMessageGet(wire.BucketStream(wire.BucketWanted)))) {
			line.Blackhole(true)
			time.AfterFunc(time.Millisecond, func() { line.Blackhole(false) })
		}
	})
	return line.URL()
}

// nakRepeatedly fetches and naks a trigger the given number of times, to raise its delivery count.
func (b *triggerClient) nakRepeatedly(times int) {
	b.t.Helper()
	c, err := b.js.Consumer(testContext(b.t), "MUSTER_TRIGGERS", wire.DurableTriggers("declare"))
	if err != nil {
		b.t.Fatal(err)
	}
	for range times {
		m, err := c.Next(jetstream.FetchMaxWait(startLimit))
		if err != nil {
			b.t.Fatal(err)
		}
		if err := m.Nak(); err != nil {
			b.t.Fatal(err)
		}
	}
}

func TestTriggersEndInMusterDead(t *testing.T) {
	for name, c := range map[string]struct {
		burned int
		code   wire.Code
	}{
		"exceeds its deadline every time": {19, wire.DeadlineExceeded},
		"kills its worker every time":     {20, wire.Internal},
		"was delivered even more often":   {25, wire.Internal},
		"has deliveries left, and lives":  {18, ""},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := natstest.Start(t)
				startReplica(t, s.URL(), "declare").stop()
				b := newTriggerClient(t, s.URL())
				body := `{"specversion":"1.0","id":"1","source":"/dead","type":"t","data":{"state":"up"}}`
				seq := b.trigger("declare.set.h1.a", body, "Muster-Timeout", "1us", "X-Mine", "kept", "nats-msg-id", "mine")
				b.nakRepeatedly(c.burned)
				r := startReplica(t, withReadLatency(t, s.URL()), "declare")
				if c.code == "" {
					natstest.Eventually(t, startLimit, "the trigger is retried", func() bool { return triggersOf(t, r, "retried") >= 1 })
					if len(b.deadLetters()) != 0 || b.pending() != 1 {
						t.Errorf("%d dead, %d left", len(b.deadLetters()), b.pending())
					}
					return
				}
				b.waitDrained()
				dead := b.deadLetters()
				if len(dead) != 1 {
					t.Fatalf("%d dead letters", len(dead))
				}
				h := dead[0].Header
				if dead[0].Subject != "muster.dead.declare.set.h1.a" || string(dead[0].Data) != body || h.Get("X-Mine") != "kept" || h.Get("Muster-Timeout") != "1us" ||
					h.Get("Muster-Error-Code") != string(c.code) || h.Get("Muster-Error") == "" || h.Get("Muster-Deliveries") != "20" ||
					h.Get("Muster-Stream-Sequence") != strconv.FormatUint(seq, 10) {
					t.Errorf("%s %v %s", dead[0].Subject, h, dead[0].Data)
				}
				natstest.Eventually(t, startLimit, "the dead letter is counted once", func() bool { return triggersOf(t, r, "dead") == 1 })
			})
		})
	}
}

// MUSTER_DEAD rejects writes for a while. Triggers that fail meanwhile block no others, and are
// dead-lettered afterwards with their original error, even if the replica stops in between.
func TestTriggersFailWhileMusterDeadIsFull(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare").stop()
		b := newTriggerClient(t, s.URL())
		room := func(size int32) {
			t.Helper()
			config := b.stream("MUSTER_DEAD").CachedInfo().Config
			config.MaxMsgSize = size
			if _, err := b.js.UpdateStream(testContext(t), config); err != nil {
				t.Fatal(err)
			}
		}
		sent := map[string]chan struct{}{"late": make(chan struct{}, 100), "wrong": make(chan struct{}, 100)}
		if _, err := b.nc.Subscribe("muster.dead.>", func(m *nats.Msg) { sent[m.Subject[strings.LastIndex(m.Subject, ".")+1:]] <- struct{}{} }); err != nil {
			t.Fatal(err)
		}
		dies := func(agent string, want wire.Code) {
			t.Helper()
			natstest.Eventually(t, startLimit, agent+" is dead", func() bool { return b.pending() == 0 })
			dead := b.deadLetters()
			if last := dead[len(dead)-1]; !strings.HasSuffix(last.Subject, agent) || last.Header.Get("Muster-Error-Code") != string(want) {
				t.Errorf("the dead letter is %s of %s, want %s of %s", last.Subject, last.Header.Get("Muster-Error-Code"), agent, want)
			}
		}
		b.trigger("declare.set.h1.late", `{"specversion":"1.0","id":"1","source":"/full","type":"t","data":{"state":"up"}}`, "Muster-Timeout", "1us")
		b.nakRepeatedly(19)
		room(1)
		r := startReplica(t, withReadLatency(t, s.URL()), "declare")
		<-sent["late"]
		b.event("declare.set.h1.good", "2", `{"state":"up"}`)
		natstest.Eventually(t, startLimit, "others are applied", func() bool { return b.pending() == 1 })
		<-sent["late"]
		room(-1)
		dies("late", wire.DeadlineExceeded)
		room(1)
		b.event("declare.set.h1.wrong", "3", `{"stat":"up"}`)
		<-sent["wrong"]
		r.stop()
		if b.pending() != 1 {
			t.Errorf("%d triggers are left, want the one that is not in MUSTER_DEAD", b.pending())
		}
		startReplica(t, s.URL(), "declare")
		room(-1)
		dies("wrong", wire.InvalidRequest)
	})
}

// Invalid bodies on every trigger subject are dead-lettered as InvalidRequest, with no other
// effect.
func TestInvalidTriggersAreDeadLettered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		p := serveProcess(t, s.URL(), "declare", "join", "resolve")
		b := newTriggerClient(t, s.URL())
		bodies := []string{
			"", "null", "[]", "{}", `{"state":null}`, "7", `"x"`, strings.Repeat("[", 10_000), "\x00\xff\xfe random \x80", `{"specversion":"1.0","id":"1","source":"/s","type":"t","data":`,
			`[{"specversion":"1.0","id":"1","source":"/s","type":"t"}]`, `{"specversion":"1.0","id":7,"source":"/s","type":"t"}`, `{"specversion":"1.0","id":"1","source":"/s","type":"t","data":[],"x":{}}`,
			`{"specversion":"1.0","id":"g","source":"/s","type":"t","data":{"nobody":[1,2,3]}}`,
		}
		ids := map[string]string{
			"declare.set": ".h1.a", "declare.create": ".h1.a", "declare.apply": ".h1", "join.start": ".r1", "join.initialize": ".r1",
			"join.reset": ".r1", "resolve.define": ".s1", "resolve.register": ".s1.b1",
		}
		sent := 0
		for _, op := range slices.Sorted(maps.Keys(ids)) {
			for _, body := range bodies {
				b.trigger(op+ids[op], body)
				b.trigger(op+ids[op], body, "Content-Type", "application/cloudevents+json")
				sent += 2
			}
		}
		natstest.Eventually(t, startLimit, "all are dead", func() bool { return b.state("MUSTER_DEAD").Msgs == uint64(sent) && b.pending() == 0 })
		for _, dead := range b.deadLetters() {
			if code := dead.Header.Get("Muster-Error-Code"); code != string(wire.InvalidRequest) {
				t.Errorf("%s %.80q: %s %s", dead.Subject, dead.Data, code, dead.Header.Get("Muster-Error"))
			}
		}
		mustRequest(t, b.nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
		for name, value := range series(t, p) {
			if strings.HasPrefix(name, "muster_panics_total") && value != "0" {
				t.Errorf("%s is %s", name, value)
			}
		}
	})
}
