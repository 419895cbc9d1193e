package acceptance

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

// releasedMaxSubscriptions is the lowest max_subscriptions that a release has promised to work with.
const releasedMaxSubscriptions = 200

// limitedReplica is a `muster serve` on a server with releasedMaxSubscriptions.
type limitedReplica struct {
	*program
	node   *natstest.Node
	caller *nats.Conn // may do anything
}

// serveLimited starts a replica that may open the given number of connections.
func serveLimited(t *testing.T, connections int) limitedReplica {
	t.Helper()
	node := natstest.StartOne(t, natstest.With(func(o *server.Options) {
		o.MaxSubs = releasedMaxSubscriptions
		o.MaxConn = connections + 1
	}))
	caller := natstest.Connect(t, node.URL())
	return limitedReplica{program: serveProcess(t, node.URL()), node: node, caller: caller}
}

// connections returns the replica's connections, oldest first.
func (r limitedReplica) connections(t *testing.T) []*server.ConnInfo {
	t.Helper()
	connections, err := r.node.Server().Connz(&server.ConnzOptions{User: replicaUser, Username: true})
	if err != nil {
		t.Fatal(err)
	}
	return connections.Conns
}

// subscriptions returns the highest number of subscriptions on a connection of the replica.
func (r limitedReplica) subscriptions(t *testing.T) (most int) {
	t.Helper()
	for _, c := range r.connections(t) {
		most = max(most, int(c.NumSubs))
	}
	return most
}

// checkServes checks that the replica is ready, and that each function answers.
func (r limitedReplica) checkServes(t *testing.T) {
	t.Helper()
	if status, body := r.get("/readyz"); status != http.StatusOK {
		t.Errorf("/readyz is %d:\n%s", status, body)
	}
	for _, function := range builtin.Names() {
		mustRequest(t, r.caller, wire.Subject(function, "schema"), "").mustSucceed(t)
	}
}

func TestReplicas_LeaveSubscriptionsFree(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := serveLimited(t, 3)

		for range 2 {
			time.Sleep(5 * time.Second)
			r.checkServes(t)

			free := releasedMaxSubscriptions - r.subscriptions(t)
			t.Logf("%d subscriptions are free", free)
			if free < 40 {
				t.Error("want at least 40, for scans; lower serviceSubscriptionsPerLink")
			}
			if n := len(r.connections(t)); n != 2 {
				t.Errorf("the replica has %d connections, and docs/limits.md says two", n)
			}

			r.node.Restart()
		}
	})
}

func TestReplicas_WorkWithOneConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.MaxConn = 2 }))
		r := limitedReplica{node: node, caller: natstest.Connect(t, node.URL())}
		r.program = serveProcess(t, node.URL())

		r.checkServes(t)
		r.err.waitText(t, "check max_connections")
	})
}

func TestReplicas_AreNotReadyWithoutTheirSecondConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := serveLimited(t, 2)

		// Another client takes the place of the second connection.
		if err := r.node.Server().DisconnectClientByID(r.connections(t)[1].Cid); err != nil {
			t.Fatal(err)
		}
		other := natstest.Connect(t, r.node.URL())
		time.Sleep(time.Second)
		if status, body := r.get("/readyz"); status == http.StatusOK || !strings.Contains(body, "connection 2") {
			t.Errorf("/readyz is %d:\n%s", status, body)
		}

		other.Close()
		time.Sleep(15 * time.Second)
		r.checkServes(t)
	})
}

// The functions on the second connection could only fail, so they must leave the requests to other replicas.
func TestReplicas_TakeNoRequestsWithoutTheirFirstConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := serveLimited(t, 2)

		if err := r.node.Server().DisconnectClientByID(r.connections(t)[0].Cid); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Millisecond) // less than the delay before a reconnect
		for _, function := range builtin.Names() {
			if _, err := r.caller.Request(wire.Subject(function, "schema"), nil, time.Second); !errors.Is(err, nats.ErrNoResponders) {
				t.Errorf("a request to %s: %v, want no responders", function, err)
			}
		}

		time.Sleep(15 * time.Second)
		r.checkServes(t)
	})
}

// More relayed requests than max_subscriptions wait at once, and each gets its own reply.
func TestReplicas_RelayABurstWithinMaxSubscriptions(t *testing.T) {
	const burst = releasedMaxSubscriptions + 50

	natstest.FakeTime(t, func(t *testing.T) {
		r := serveLimited(t, 3)
		name := func(i int) string { return fmt.Sprintf("n%03d", i) }

		report := fmt.Appendf(nil, `{"features":[%q]}`, wire.FeatureRuns)
		for i := range burst {
			if _, err := r.caller.Request(wire.KeySubject(wire.BucketReported, name(i)), report, startLimit); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		idle := r.subscriptions(t)

		relays := map[string]func(i int) request{
			wire.HiveLogs("*", "web"): func(i int) request {
				return request{subject: wire.Subject(wire.Declare, "logs", name(i), "web"), body: `{"run":"1"}`}
			},
			wire.Subject("count", "add", "*"): func(i int) request {
				send := fmt.Sprintf(`{"id":%[1]q,"keys":[%[1]q],"body":"","expires":""}`, name(i))
				return request{subject: wire.Subject(wire.Registry, custom.OpSend, "sender", "count", "add"), body: send}
			},
		}
		for target, makeRequest := range relays {
			answerTogether(t, r.caller, target, burst)

			for i, reply := range requestConcurrently(t, r.caller, burst, makeRequest) {
				if reply.failure != nil || !strings.Contains(string(reply.raw), name(i)) {
					t.Fatalf("request %d to %s got %s", i, target, reply.raw)
				}
			}
		}

		natstest.Eventually(t, startLimit, "the replica unsubscribes from the replies", func() bool { return r.subscriptions(t) <= idle })
	})
}

// answerTogether waits for n requests, and answers them in reverse order. Each reply names its request's subject.
func answerTogether(t *testing.T, nc *nats.Conn, subject string, n int) {
	t.Helper()
	var waiting []*nats.Msg

	_, err := nc.Subscribe(subject, func(m *nats.Msg) {
		waiting = append(waiting, m)
		if len(waiting) != n {
			return
		}

		for _, m := range slices.Backward(waiting) {
			if err := m.Respond(fmt.Appendf(nil, `{"text":%q}`, m.Subject)); err != nil {
				t.Error(err)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
