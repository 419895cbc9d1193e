package acceptance

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestServerCluster_Revoke(t *testing.T) {
	tier.Slow(t)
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
	late := c.connect(erin, c.onlyNode(2))
	c.nodes[2].freeze()
	if p := revoke(0, "operator:erin"); p.waitExit(startLimit) != 0 || !strings.Contains(p.out.String(), "not confirmed by: "+c.hosts[2]) {
		t.Fatalf("%v: exit %d", p, p.exitCode)
	}
	for i := range 200 { // the node reads these as soon as it wakes
		if err := late.PublishRequest(fmt.Sprint("muster.declare.create.late.a", i), late.NewInbox(), []byte(`{"state":"up"}`)); err != nil {
			t.Fatal(err)
		}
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

	if p := c.run("declare", "view", "late", "--context", dave); !strings.Contains(p.out.String()+p.err.String(), string(wire.HiveNotDeclared)) {
		t.Errorf("a request that was sent after the revocation is stored: %s%s", p.out, p.err)
	}

	// A node's admin cannot be locked out.
	c.must("user", "revoke", "admin:node1", "--context", c.admin(1))
	c.checkRejected(0, c.admin(0))
	c.stop(0, syscall.SIGTERM)
	c.start(0).waitReady()
	c.asAdmin("user", "list")
}

func TestServerCluster_NoAcknowledgedChangeIsLost(t *testing.T) {
	tier.Slow(t)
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
		c.waitReplicated(operator)
		t.Logf("%+v: fully replicated after %v", step, time.Since(began))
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
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 3, nodePorts(t))
	c.start(0)
	c.start(1)
	c.start(2, "--secret-file", c.writeFile("wrong", c.must("server", "keygen")))
	c.nodes[0].waitLog("no contact with " + c.hosts[2])
	c.stop(2, syscall.SIGTERM)
	c.start(2)
	c.waitReplicated(c.admin(0))
}
