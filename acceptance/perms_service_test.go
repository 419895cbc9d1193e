package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Backends and listeners work with their own permissions, and are denied everything else.
func TestPerms_BackendsAndListeners(t *testing.T) {
	tier.Slow(t)
	forEachFormat(t, func(t *testing.T, format string) {
		s := startAuthServersWithRoots(t, format, 1)
		launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
		denied := make(chan error, 1)
		other := s.connectRestricted(t, "backend.web.w1")
		go func() { denied <- client.Register(testContext(t), other.Conn, "web", "w2", "10.0.0.2:80") }()

		for user, name := range map[string]string{"backend.web": "any", "backend.web.w1": "w1"} {
			nc := s.connect(user)
			held := leaseBody(register(t, nc, nil, "web", name, "1h").Lease)
			mustRequest(t, nc, "muster.resolve.heartbeat.web."+name, held).mustSucceed(t)
			mustRequest(t, nc, "muster.resolve.deregister.web."+name, held).mustSucceed(t)
		}
		foreign := slices.Concat(privateSubjects, []string{
			"muster.resolve.register.api.w1", "muster.resolve.deregister.api.w1", "muster.resolve.remove.web", "muster.resolve.define.web",
			"muster.resolve.announce.h2.web.a", "muster.trigger.resolve.register.web.w1", "muster.declare.set.h1.a",
			"$JS.API.CONSUMER.CREATE.MUSTER_EVENTS", "$JS.API.CONSUMER.CREATE.MUSTER_EVENTS.other", "$JS.API.CONSUMER.DELETE.MUSTER_EVENTS.other",
			"$JS.API.CONSUMER.MSG.NEXT.MUSTER_EVENTS.other", "_PULL.other", "$JS.ACK.MUSTER_EVENTS.other.1.1.1.1.0",
			"$JS.API.STREAM.PURGE.MUSTER_EVENTS", "$JS.API.CONSUMER.CREATE.MUSTER_DEAD.audit",
		})
		for _, user := range []string{"backend.web", "backend.web.w1", "listener.audit", "hive.h1"} {
			denied := foreign
			if user != "hive.h1" { // a hive looks up the services in its agents' variables
				denied = append(slices.Clip(foreign), "muster.resolve.lookup.web")
			}
			s.connectRestricted(t, user).checkDenied(denied, privateSubscriptions)
		}

		s.checkListener(t)
		if err := <-denied; err == nil || !strings.Contains(err.Error(), "muster perms --role backend:web") {
			t.Errorf("under another's name: %v", err)
		}
	})
}

// checkListener causes events, and checks where a listener can pull them to.
func (s *authServer) checkListener(t *testing.T) {
	t.Helper()
	operator := s.connect("operator.operator")
	for i := range 10 + len(forbiddenReplySubjects) {
		mustRequest(t, operator, fmt.Sprintf("muster.declare.set.h%d.a", i), stateBody("up")).mustSucceed(t)
	}
	listener := s.connect("listener.audit")
	pullTen(t, listener)
	s.pullsStayOutside(t, listener)
}

func pullTen(t *testing.T, listener *nats.Conn) {
	t.Helper()
	within, cancel := context.WithTimeout(t.Context(), startLimit)
	defer cancel()
	js, err := jetstream.New(listener)
	if err != nil {
		t.Fatal(err)
	}
	events, err := js.Stream(within, wire.StreamEvents)
	if err != nil {
		t.Fatal(err)
	}
	c, err := events.CreateOrUpdateConsumer(within, jetstream.ConsumerConfig{Durable: "audit", FilterSubject: "muster.event.hive.*"})
	if err != nil {
		t.Fatal(err)
	}
	batch, err := c.Fetch(10, jetstream.FetchMaxWait(startLimit/2))
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for m := range batch.Messages() {
		if err := m.DoubleAck(within); err != nil || m.Subject() != fmt.Sprint("muster.event.hive.h", n) {
			t.Fatalf("event %d is of %s: %v", n, m.Subject(), err)
		}
		n++
	}
	if n != 10 {
		t.Fatalf("one pull got %d of 10 events: %v", n, batch.Error())
	}
}

// pullsStayOutside pulls events to forbidden reply subjects. Deliveries use a different export than
// replies, so they need their own test.
func (s *authServer) pullsStayOutside(t *testing.T, listener *nats.Conn) {
	t.Helper()
	inside, outside := s.root("MUSTER"), s.root("MUSTER_OUTSIDE")
	for _, reply := range s.acceptedReplySubjects() {
		taken, err := inside.SubscribeSync(reply + "1")
		if err != nil || inside.Flush() != nil {
			t.Fatal(err)
		}
		arrived, err := outside.SubscribeSync(reply + "1")
		if err != nil || outside.Flush() != nil {
			t.Fatal(err)
		}
		if err := listener.PublishRequest(wire.APIConsumerNext(wire.StreamEvents, "audit"), reply+"1", []byte("1")); err != nil {
			t.Fatal(err)
		}
		if _, err := arrived.NextMsg(startLimit); err != nil || inside.Flush() != nil {
			t.Fatalf("%s: %v", reply, err)
		}
		if n, _, _ := taken.Pending(); n > 0 {
			t.Errorf("an event arrived inside at %s", reply)
		}
	}
	natstest.Eventually(t, startLimit, "the listener removes its consumer", func() bool {
		m, err := listener.Request(wire.APIConsumerDelete(wire.StreamEvents, "audit"), nil, startLimit)
		return err == nil && strings.Contains(string(m.Data), `"success":true`)
	})
}
