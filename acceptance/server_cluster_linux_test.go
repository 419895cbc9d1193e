//go:build faults

package acceptance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/runtime/natstest"
	"muster/wire"
)

// onlyNode is a connection option that uses node i of the cluster and no other.
func (c *serverCluster) onlyNode(i int) nats.Option {
	return func(o *nats.Options) error {
		o.Servers, o.IgnoreDiscoveredServers, o.AllowReconnect = []string{"tls://" + c.hosts[i]}, true, false
		return nil
	}
}

func (c *serverCluster) checkRejected(i int, contexts ...string) {
	c.t.Helper()
	for _, context := range contexts {
		if _, err := client.Connect(context, c.onlyNode(i), nats.Timeout(startLimit)); !errors.Is(err, nats.ErrAuthorization) {
			c.t.Errorf("%s connects to node %d: %v", context, i+1, err)
		}
	}
}

// waitWhole waits until every node holds a current copy of every stream, as an operator does
// before stopping the next node.
func (c *serverCluster) waitWhole(context string) {
	c.t.Helper()
	c.waitReady()
	natstest.Eventually(c.t, clusterLimit, "status shows three nodes", func() bool {
		out, _ := runQuietly("status", "--context", context)
		return strings.Contains(out, "3 up (1 may fail)")
	})
}

func TestServerCluster_Revoke(t *testing.T) {
	t.Parallel()
	c := startServerCluster(t, 3)
	alice, bob, carol, dave := c.login("operator:alice"), c.login("operator:bob"), c.login("operator:carol"), c.login("operator:dave")
	var revoked []*nats.Conn
	for i := range c.nodes {
		revoked = append(revoked, c.connect(alice, c.onlyNode(i)), c.connect(bob, c.onlyNode(i)))
	}
	bystander := c.connect(dave, c.onlyNode(0))
	revoke := func(node int, name string) *program {
		return launch(t, "user", "revoke", name, "--context", c.admin(node), "--nats", "tls://"+c.hosts[node])
	}
	began := time.Now()
	commands := []*program{revoke(0, "operator:alice"), revoke(1, "operator:bob")}
	for _, nc := range revoked {
		natstest.Eventually(t, startLimit, "a revoked connection closes", nc.IsClosed)
	}
	t.Logf("six connections were closed %v after the commands were started", time.Since(began))
	for _, p := range commands {
		if p.waitExit(startLimit) != 0 || !strings.Contains(p.out.String(), "in effect on: ") {
			t.Fatalf("%v: exit %d", p, p.exitCode)
		}
	}
	if !bystander.IsConnected() {
		t.Error("another user was disconnected")
	}

	// The command names a node that cannot confirm, and that node catches up when it returns.
	c.stop(2, syscall.SIGKILL)
	if p := revoke(0, "operator:carol"); p.waitExit(startLimit) != 0 || !strings.Contains(p.out.String(), "not confirmed by: "+c.hosts[2]) {
		t.Fatalf("%v: exit %d", p, p.exitCode)
	}
	c.start(2).waitReady()
	c.checkRejected(2, carol)

	// A node that was frozen catches up when it wakes.
	erin := c.login("operator:erin")
	c.nodes[2].freeze()
	if p := revoke(0, "operator:erin"); p.waitExit(startLimit) != 0 || !strings.Contains(p.out.String(), "not confirmed by: "+c.hosts[2]) {
		t.Fatalf("%v: exit %d", p, p.exitCode)
	}
	c.nodes[2].signal(syscall.SIGCONT)
	began = time.Now()
	natstest.Eventually(t, startLimit, "the woken node rejects the user", func() bool {
		nc, err := client.Connect(erin, c.onlyNode(2))
		nc.Close()
		return errors.Is(err, nats.ErrAuthorization)
	})
	t.Logf("the woken node rejected the user after %v", time.Since(began))

	// Without a quorum, a restarted node applies its own copy of the users.
	for i := range c.nodes {
		c.stop(i, syscall.SIGKILL)
	}
	alone := c.start(2)
	natstest.Eventually(t, clusterLimit, "the node admits users", func() bool {
		nc, err := client.Connect(dave, c.onlyNode(2))
		nc.Close()
		return err == nil
	})
	c.checkRejected(2, alice, bob, carol)
	if status, body := alone.get("/readyz"); status != 503 || !strings.Contains(body, "a revoked user may connect") {
		t.Errorf("readyz without a quorum: %d\n%s", status, body)
	}
	c.start(0)
	c.start(1)
	c.waitReady()
	for i := range c.nodes {
		c.checkRejected(i, alice, bob, carol)
	}

	// Whoever controls a node cannot be locked out.
	c.must("user", "revoke", "admin:node1", "--context", c.admin(1))
	c.checkRejected(0, c.admin(0))
	c.stop(0, syscall.SIGTERM)
	c.start(0).waitReady()
	c.asAdmin("user", "list")
}

// changeLoad keeps declaring new agents, and remembers the changes that were acknowledged.
type changeLoad struct {
	stop func()
	mu   sync.Mutex
	acks []ackedChange
}

type ackedChange struct {
	hive, agent string
	revision    uint64
}

// startChangeLoad starts writers that each add agents to their own hives, and one that keeps
// changing the hive "hot".
func startChangeLoad(t *testing.T, nc *nats.Conn, pause time.Duration) *changeLoad {
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	l := &changeLoad{stop: func() { cancel(); writers.Wait() }}
	t.Cleanup(l.stop)
	for w := range 4 {
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				hive, agent, state := fmt.Sprintf("w%d-%d", w, i/50), fmt.Sprint("a", i), wire.Up
				if w == 0 {
					hive, agent, state = "hot", "a", []wire.State{wire.Up, wire.Paused}[i%2]
				}
				callCtx, cancel := context.WithTimeout(client.WithRequestID(ctx, strconv.Itoa(i)), 2*time.Second)
				d, err := client.Declare(nc).Set(callCtx, hive, agent, wire.Set{State: state, Reply: wire.ReplyBrief})
				cancel()
				if err != nil {
					i-- // retry with the same id
					<-time.After(20 * time.Millisecond)
					continue
				}
				l.mu.Lock()
				l.acks = append(l.acks, ackedChange{hive, agent, d.Revision})
				l.mu.Unlock()
				<-time.After(pause)
			}
		})
	}
	return l
}

// acked returns the changes acknowledged so far.
func (l *changeLoad) acked() []ackedChange {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks[:len(l.acks):len(l.acks)]
}

func (l *changeLoad) waitMore(t *testing.T, n int) {
	t.Helper()
	want := len(l.acked()) + n
	natstest.Eventually(t, clusterLimit, "changes are acknowledged", func() bool { return len(l.acked()) >= want })
}

// checkStored checks that each change is in its hive's declaration, and that the events of
// declarations are in order, without repeats, and include each change. admin reads the events.
func checkStored(t *testing.T, admin *nats.Conn, changes []ackedChange) {
	t.Helper()
	views, missing := map[string]*wire.Declaration{}, map[uint64]bool{}
	for _, c := range changes {
		if views[c.hive] == nil {
			views[c.hive] = retry(t, "view", func(ctx context.Context) (*wire.Declaration, error) { return client.Declare(admin).View(ctx, c.hive) })
		}
		if _, ok := views[c.hive].Agents[c.agent]; !ok || views[c.hive].Revision < c.revision {
			t.Fatalf("the acknowledged change %+v is lost", c)
		}
		missing[c.revision] = true
	}
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	consumer := retry(t, "read the events", func(ctx context.Context) (jetstream.Consumer, error) {
		return js.OrderedConsumer(ctx, wire.StreamEvents, jetstream.OrderedConsumerConfig{FilterSubjects: []string{wire.EventSubject("hive", "*")}})
	})
	events, err := consumer.Messages()
	if err != nil {
		t.Fatal(err)
	}
	defer events.Stop()
	for last := uint64(0); len(missing) > 0; {
		m, err := events.Next(jetstream.NextMaxWait(clusterLimit))
		if err != nil {
			t.Fatalf("%d changes have no event: %v", len(missing), err)
		}
		revision, _ := strconv.ParseUint(strings.Fields(m.Headers().Get(wire.HeaderStreamSource))[1], 10, 64)
		if revision <= last {
			t.Fatalf("the event of revision %d follows that of %d", revision, last)
		}
		last = revision
		delete(missing, revision)
	}
	t.Logf("%d acknowledged changes are stored, each with its event", len(changes))
}

func TestServerCluster_NoAcknowledgedChangeIsLost(t *testing.T) {
	t.Parallel()
	c := startServerCluster(t, 3)
	operator := c.login("operator")
	load := startChangeLoad(t, c.connect(operator), 10*time.Millisecond)
	for _, step := range []struct {
		node    int
		signal  syscall.Signal
		newDisk bool
	}{{0, syscall.SIGKILL, false}, {1, syscall.SIGTERM, false}, {2, syscall.SIGTERM, false}, {0, syscall.SIGKILL, true}, {1, syscall.SIGKILL, false}} {
		load.waitMore(t, 50)
		c.stop(step.node, step.signal)
		load.waitMore(t, 50) // in the last step, the majority includes the new disk
		if step.newDisk {
			if err := os.RemoveAll(c.store(step.node)); err != nil {
				t.Fatal(err)
			}
		}
		began := time.Now()
		c.start(step.node)
		c.waitWhole(operator)
		t.Logf("%+v: whole after %v", step, time.Since(began))
	}
	load.stop()
	c.connect(operator, c.onlyNode(0)) // the new disk has the users
	checkStored(t, c.connect(c.admin(0)), load.acked())

	c.asAdmin("backup", c.path("backup"))
	c.stop(2, syscall.SIGKILL)
	c.refused(2, "already has data", c.nodeArgs(2, "--store", c.path("empty"), "--restore", c.path("backup"))...)
	before := filesUnder(t, c.store(2))
	c.refused(2, "belongs to a cluster", "server", "--host", c.hosts[2], "--store", c.store(2), "--dns", "127.0.0.1:0")
	c.refused(2, "belongs to the node with --host", c.nodeArgs(2, "--host", c.hosts[0])...)
	if !maps.Equal(before, filesUnder(t, c.store(2))) {
		t.Error("a refused start changed the store")
	}
}

// A new cluster waits for a node that has the wrong secret, and forms once that is corrected.
func TestServerCluster_WrongSecret(t *testing.T) {
	t.Parallel()
	c := newServerCluster(t, 3, nodePorts(t))
	c.start(0)
	c.start(1)
	c.start(2, "--secret-file", c.writeFile("wrong", c.must("server", "keygen")))
	c.nodes[0].waitLog("no contact with " + c.hosts[2])
	c.stop(2, syscall.SIGTERM)
	c.start(2)
	c.waitWhole(c.admin(0))
}

// runQuietly runs a muster command that may fail, without logging it if the test fails.
func runQuietly(args ...string) (string, error) {
	out, err := exec.Command(musterBinary(), args...).Output()
	return string(out), err
}
