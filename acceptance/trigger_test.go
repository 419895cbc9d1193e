package acceptance

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// triggerClient publishes triggers and reads the streams of triggers, events and dead letters.
type triggerClient struct {
	t  testing.TB
	nc *nats.Conn
	js jetstream.JetStream
}

func newTriggerClient(t testing.TB, url string) *triggerClient {
	t.Helper()
	nc := natstest.Connect(t, url)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return &triggerClient{t, nc, js}
}

// trigger publishes a trigger and returns its stream sequence. headers alternates names and values.
func (b *triggerClient) trigger(subject, body string, headers ...string) uint64 {
	b.t.Helper()
	m := &nats.Msg{Subject: "muster.trigger." + subject, Data: []byte(body), Header: nats.Header{}}
	for i := 0; i < len(headers); i += 2 {
		m.Header[headers[i]] = []string{headers[i+1]}
	}
	ack, err := b.js.PublishMsg(testContext(b.t), m)
	if err != nil {
		b.t.Fatalf("publish trigger %s: %v", subject, err)
	}
	return ack.Sequence
}

// event publishes a trigger in its simplest form.
func (b *triggerClient) event(subject, id, data string) uint64 {
	b.t.Helper()
	return b.trigger(subject, `{"specversion":"1.0","id":"`+id+`","source":"/test","type":"t","data":`+data+`}`)
}

// pending returns the number of triggers still in the stream.
func (b *triggerClient) pending() uint64 { return b.state("MUSTER_TRIGGERS").Msgs }

func (b *triggerClient) state(stream string) jetstream.StreamState {
	b.t.Helper()
	return b.stream(stream).CachedInfo().State
}

// stream looks up a stream. It retries, because a stream whose leader has just died does not reply.
func (b *triggerClient) stream(name string) (s jetstream.Stream) {
	b.t.Helper()
	natstest.Eventually(b.t, recoveryLimit, name+" returns its info", func() bool {
		once, cancel := context.WithTimeout(testContext(b.t), 3*time.Second)
		defer cancel()
		var err error
		s, err = b.js.Stream(once, name)
		return err == nil
	})
	return s
}

// waitDrained waits until no trigger is pending.
func (b *triggerClient) waitDrained() {
	b.t.Helper()
	natstest.Eventually(b.t, startLimit, "no trigger is left", func() bool { return b.pending() == 0 })
}

// deadLetters returns the dead-lettered triggers.
func (b *triggerClient) deadLetters() []*nats.Msg { return b.all("MUSTER_DEAD") }

// all returns a stream's messages. It uses a consumer, because requesting them one by one takes
// seconds.
func (b *triggerClient) all(stream string) (msgs []*nats.Msg) {
	b.t.Helper()
	pending := b.state(stream).Msgs
	if pending == 0 {
		return nil
	}
	c, err := b.js.OrderedConsumer(testContext(b.t), stream, jetstream.OrderedConsumerConfig{})
	if err != nil {
		b.t.Fatal(err)
	}
	all, err := c.Messages()
	if err != nil {
		b.t.Fatal(err)
	}
	defer all.Stop()
	for ; pending > 0; pending-- {
		m, err := all.Next(jetstream.NextMaxWait(startLimit))
		if err != nil {
			b.t.Fatalf("%d messages of %s are left to read: %v", pending, stream, err)
		}
		msgs = append(msgs, &nats.Msg{Subject: m.Subject(), Header: m.Headers(), Data: m.Data()})
	}
	return msgs
}

func TestTriggersInEveryForm(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		const body = `{"state":"up"}`
		required := []string{"ce-specversion", "1.0", "ce-id", "1", "ce-source", "/b", "ce-type", "t"}
		b.trigger("declare.set.h1.binary", body, append(required, "ce-datacontenttype", "application/json", "ce-subject", "rack%20%C3%A9%201")...)
		b.trigger("declare.set.h1.upper", body, "Ce-Specversion", "1.0", "CE-ID", "2", "Ce-Source", "/b", "ce-TYPE", "t", "content-type", "application/json")
		b.trigger("declare.set.h1.sdk", body, "ce-specversion", "1.0", "ce-id", "3", "ce-source", "/b", "ce-type", "t", "content-type", "application/json", "ce-subject", "rack é 1 100%")
		b.trigger("declare.set.h1.structured", `{"specversion":"1.0","id":"4","source":"/b","type":"t","data":{"state":"up"}}`, "Content-Type", "application/cloudevents+json; charset=utf-8")
		b.trigger("declare.set.h1.plain", `{"specversion":"1.0","id":"5","source":"/b","type":"t","data":{"state":"up"}}`)
		b.trigger("declare.set.h1.base64", `{"specversion":"1.0","id":"6","source":"/b","type":"t","datacontenttype":"application/json","data_base64":"eyJzdGF0ZSI6InVwIn0="}`)
		b.trigger("declare.set.h1.binding", `{"specversion":"1.0","id":"7","source":"/b","type":"t","data":{"state":"up"}}`, "Content-Type", "application/cloudevents")
		b.trigger("declare.set.h1.quoted", body, "ce-specversion", "1.0", "ce-id", `"8 \"x\""`, "ce-source", `"/b"`, "ce-type", "t", "ce-datacontenttype", "text/json")
		b.trigger("declare.apply.h1", `{"agents":{"applied":{"state":"up"}}}`, required...)
		b.waitDrained()
		if dead := b.deadLetters(); len(dead) > 0 {
			t.Fatalf("dead: %s %v", dead[0].Subject, dead[0].Header)
		}
		d := mustRequest(t, b.nc, "muster.declare.view.h1", "").mustSucceed(t)
		for _, agent := range []string{"binary", "upper", "sdk", "structured", "plain", "base64", "binding", "quoted", "applied"} {
			if d.Agents[agent].State != wire.Up {
				t.Errorf("%s was not applied", agent)
			}
		}
	})
}

// The event of a trigger's revision carries the trigger's id, request id and trace.
func TestTriggerCausesAnEvent(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		b := newTriggerClient(t, s.URL())
		const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
		plain, err := b.nc.SubscribeSync("muster.event.>") // as `nats sub` does
		if err != nil {
			t.Fatal(err)
		}
		if err := b.nc.Flush(); err != nil {
			t.Fatal(err)
		}
		startReplica(t, s.URL(), "declare") // meanwhile the subscription propagates to all servers
		b.trigger("declare.set.h1.a", `{"state":"up"}`, "ce-specversion", "1.0", "ce-id", "or%C3%A9 1", "ce-source", "/deploy", "ce-type", "t", "ce-traceparent", trace)
		m, err := plain.NextMsg(startLimit)
		if err != nil {
			t.Fatalf("no event arrived: %v", err)
		}
		for name, want := range map[string]string{
			"ce-causationid": "or%C3%A9%201", "ce-traceparent": trace, "ce-subject": "h1", "ce-source": "/muster/muster_wanted",
			"ce-type": "muster.hive.declared.v1", "ce-specversion": "1.0", "ce-datacontenttype": "application/json", "ce-previous": "0",
			"ce-requestid": wire.TriggerID("/deploy", "oré 1"),
		} {
			if got := m.Header.Get(name); got != want {
				t.Errorf("%s is %q, want %q", name, got, want)
			}
		}
		if m.Subject != "muster.event.hive.h1" || string(m.Data) != `{"agents":{"a":{"state":"up"}}}` {
			t.Errorf("%s: %s", m.Subject, m.Data)
		}
		mustRequest(t, b.nc, "muster.declare.set.h1.a", stateBody("paused"), "Muster-Request-Id", "mine", "traceparent", trace).mustSucceed(t)
		if m, err = plain.NextMsg(startLimit); err != nil || m.Header.Get("ce-requestid") != "mine" || m.Header.Get("ce-traceparent") != trace || m.Header.Get("ce-causationid") != "" {
			t.Errorf("%v: %v", err, m.Header)
		}
		// OpenTelemetry uses HTTP's canonical header case, which NATS preserves.
		mustRequest(t, b.nc, "muster.declare.set.h1.a", stateBody("up"), "muster-request-id", "other", "Traceparent", trace).mustSucceed(t)
		if m, err = plain.NextMsg(startLimit); err != nil || m.Header.Get("ce-requestid") != "other" || m.Header.Get("ce-traceparent") != trace {
			t.Errorf("%v: %v", err, m.Header)
		}
		b.trigger("declare.set.h1.a", `{"specversion":"1.0","id":"5","source":"/b","type":"t","traceparent":"none","data":{"state":"paused"}}`, "Traceparent", trace)
		if m, err = plain.NextMsg(startLimit); err != nil || m.Header.Get("ce-causationid") != "5" || m.Header.Get("ce-traceparent") != trace {
			t.Errorf("%v: %v", err, m.Header)
		}
		if b.state("MUSTER_EVENTS").Msgs != 4 { // idempotency records produce no events
			t.Errorf("%+v", b.state("MUSTER_EVENTS"))
		}
	})
}

func TestTriggersThatCanNeverSucceed(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		r := startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		mustRequest(t, b.nc, "muster.declare.set.h1.gone", stateBody("destroyed")).mustSucceed(t)
		for i, c := range []struct {
			what, subject, data string
			code                wire.Code
		}{
			{"an op that only reads", "declare.view.h1", `{}`, wire.InvalidRequest},
			{"no op", "declare.frob.h1", `{}`, wire.InvalidRequest},
			{"a name too many", "declare.set.h1.a.b", `{"state":"up"}`, wire.InvalidRequest},
			{"a body with a typo", "declare.set.h1.a", `{"stat":"up"}`, wire.InvalidRequest},
			{"a destroyed agent", "declare.set.h1.gone", `{"state":"up"}`, wire.AgentDestroyed},
			{"a revision mismatch", "declare.set.h1.a", `{"state":"up","if_revision":99}`, wire.RevisionMismatch},
		} {
			seq := b.event(c.subject, "never-"+strconv.Itoa(i), c.data)
			var dead *nats.Msg
			natstest.Eventually(t, startLimit, c.what+" is dead", func() bool {
				all := b.deadLetters()
				if len(all) == i+1 {
					dead = all[i]
				}
				return dead != nil
			})
			if dead.Subject != "muster.dead."+c.subject || dead.Header.Get("Muster-Error-Code") != string(c.code) ||
				dead.Header.Get("Muster-Error") == "" || dead.Header.Get("Muster-Deliveries") != "1" ||
				dead.Header.Get("Muster-Stream-Sequence") != strconv.FormatUint(seq, 10) {
				t.Errorf("%s: %s %v", c.what, dead.Subject, dead.Header)
			}
		}
		b.waitDrained()
		natstest.Eventually(t, startLimit, "each is counted once", func() bool { return triggersOf(t, r, "dead") == 6 })
	})
}

// triggersOf returns the metric that counts the triggers with an outcome.
func triggersOf(t testing.TB, r *replica, outcome string) float64 {
	t.Helper()
	families, err := r.reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != "muster_triggers_total" {
			continue
		}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetName() == "outcome" && l.GetValue() == outcome {
					return m.GetCounter().GetValue()
				}
			}
		}
	}
	t.Fatalf("no series for outcome %s", outcome)
	return 0
}

// A trigger that is published twice and delivered repeatedly is applied once. Changes in between
// are preserved.
func TestTriggerIsAppliedOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		b.event("declare.set.h1.a", "once", `{"state":"up"}`)
		b.waitDrained()
		mustRequest(t, b.nc, "muster.declare.set.h1.a", stateBody("paused")).mustSucceed(t)
		b.event("declare.set.h1.a", "once", `{"state":"up"}`)
		b.waitDrained()
		if d := mustRequest(t, b.nc, "muster.declare.view.h1", "").mustSucceed(t); d.Agents["a"].State != wire.Paused {
			t.Errorf("applied twice: %+v", d)
		}
		b.event("declare.set.h1.a", "once", `{"state":"offline"}`) // another body under the same id
		natstest.Eventually(t, startLimit, "it is dead", func() bool { return len(b.deadLetters()) == 1 })
		if code := b.deadLetters()[0].Header.Get("Muster-Error-Code"); code != string(wire.RequestIDReused) {
			t.Errorf("dead-lettered with %s", code)
		}
	})
}

// The stream of triggers is recreated while a replica runs. Its first trigger has the same sequence
// as an earlier dead letter, and both dead letters are kept.
func TestTriggersOfARecreatedStream(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		for i := range 4 {
			b.event("declare.set.h1.a", string(rune('a'+i)), `{"stat":"up"}`)
			natstest.Eventually(t, startLimit, "it is dead", func() bool { return b.pending() == 0 })
			if got := len(b.deadLetters()); got != i+1 {
				t.Fatalf("%d dead letters of %d triggers", got, i+1)
			}
			<-time.After(time.Millisecond) // in fake time the next trigger would have the same timestamp
			config := b.stream("MUSTER_TRIGGERS").CachedInfo().Config
			if err := b.js.DeleteStream(testContext(t), config.Name); err != nil {
				t.Fatal(err)
			}
			if _, err := b.js.CreateStream(testContext(t), config); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A deleted stream is recreated, but not while the server may still be removing its files.
func TestTriggersOfAStreamThatWasDeleted(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		for _, id := range []string{"a", "b", "c"} {
			b.event("declare.set.h1."+id, id, `{"state":"up"}`)
			natstest.Eventually(t, startLimit, "the trigger is applied", func() bool { return b.pending() == 0 })
			deleted := time.Now()
			if err := b.js.DeleteStream(testContext(t), wire.StreamTriggers); err != nil {
				t.Fatal(err)
			}
			natstest.Eventually(t, startLimit, "the stream is recreated", func() bool {
				_, err := b.js.Stream(testContext(t), wire.StreamTriggers)
				return err == nil
			})
			if after := b.stream(wire.StreamTriggers).CachedInfo().Created.Sub(deleted); after < 300*time.Millisecond {
				t.Fatalf("recreated after %v", after)
			}
		}
	})
}

// A foreign stream on the trigger subjects blocks Muster's stream, and readiness names it.
func TestTriggersTakenByAForeignStream(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		b := newTriggerClient(t, natstest.Start(t).URL())
		if _, err := b.js.CreateStream(testContext(t), jetstream.StreamConfig{Name: "THIEF", Subjects: []string{"muster.trigger.declare.>"}}); err != nil {
			t.Fatal(err)
		}
		r := connectReplica(t, b.nc.ConnectedUrl(), "declare")
		natstest.Eventually(t, startLimit, "readiness names the foreign stream", func() bool {
			return strings.Contains(r.failingCheck(testContext(t)), "stream THIEF captures muster.trigger.>")
		})
		if err := b.js.DeleteStream(testContext(t), "THIEF"); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "ready", func() bool { return r.failingCheck(testContext(t)) == "" })
	})
}
