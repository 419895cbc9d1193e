package acceptance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/ctxtime"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// partition relays all connections to the nodes of a cluster, and can separate the last node from the
// others. Like a network, it then delays what was sent on open routes until it heals. Clients still
// reach every node.
type partition struct {
	c        *serverCluster
	isolated atomic.Int64 // the pid of the last node, once it has one
	isCut    atomic.Bool
}

// startPartitionable starts three nodes that listen behind the relays of a partition.
func startPartitionable(t *testing.T) (*serverCluster, *partition) {
	public, private := nodePorts(t), nodePorts(t)
	c := newServerCluster(t, 3, public)
	p := &partition{c: c}
	for i := range c.nodes {
		p.relay(public+i, private+i, func(net.Conn) bool { return false })
		p.relay(public+2000+i, private+2000+i, func(from net.Conn) bool { return i == 2 || ownsSocket(p.isolated.Load(), from.RemoteAddr()) })
	}
	for _, i := range []int{2, 0, 1} {
		node := c.start(i, "--listen", fmt.Sprint("127.0.0.1:", private+i))
		p.isolated.CompareAndSwap(0, int64(node.cmd.Process.Pid))
	}
	c.waitReady()
	return c, p
}

// relay forwards connections from one port to another. crosses reports whether one crosses the partition.
func (p *partition) relay(port, target int, crosses func(net.Conn) bool) {
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		p.c.t.Fatal(err)
	}
	p.c.t.Cleanup(func() { listener.Close() })
	serve := func(from net.Conn) {
		defer from.Close()
		isAffected := crosses(from)
		if isAffected && p.isCut.Load() {
			return
		}
		to, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", target))
		if err != nil {
			return
		}
		defer to.Close()
		go p.carry(from, to, isAffected)
		p.carry(to, from, isAffected)
	}
	go func() {
		for from, err := listener.Accept(); err == nil; from, err = listener.Accept() {
			go serve(from)
		}
	}()
}

func (p *partition) carry(to io.WriteCloser, from io.Reader, isAffected bool) {
	defer to.Close()
	for buffer := make([]byte, 64<<10); ; {
		n, err := from.Read(buffer)
		for isAffected && p.isCut.Load() && ctxtime.Sleep(p.c.t.Context(), 10*time.Millisecond) {
		}
		if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

// ownsSocket reports whether a process has a TCP socket with the given local address on loopback.
func ownsSocket(pid int64, local net.Addr) bool {
	_, port, _ := net.SplitHostPort(local.String())
	var number int
	_, _ = fmt.Sscan(port, &number)
	table, _ := os.ReadFile("/proc/net/tcp")
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	for line := range bytes.Lines(table) {
		if fields := strings.Fields(string(line)); fields[1] == fmt.Sprintf("0100007F:%04X", number) && slices.ContainsFunc(links, func(link string) bool {
			socket, _ := os.Readlink(link)
			return socket == "socket:["+fields[9]+"]"
		}) {
			return true
		}
	}
	return false
}

// Revoked users stay connected to a node that is cut off, and keep sending while the partition heals.
func TestServerCluster_RevokeAcrossAPartition(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, network := startPartitionable(t)
	subjects := map[string]string{ // with a place for a name and a number
		"operator:eve": "muster.declare.create.%s.request%d",
		"trigger:eve":  "muster.trigger.declare.create.%s.trigger%d",
		"admin:eve":    wire.KeySubject(wire.BucketNetworks, "%s.%d"),
	}
	connections := map[string]*nats.Conn{}
	for user := range subjects {
		connections[user] = c.connect(c.login(user), c.onlyNode(2), nats.MaxReconnects(-1))
	}
	send := func(user, name string, i int) error {
		nc, body := connections[user], `{"state":"up"}`
		if user == "trigger:eve" {
			body = fmt.Sprintf(`{"specversion":"1.0","id":"%s%d","source":"/test","type":"test","data":%s}`, name, i, body)
		}
		return nc.PublishRequest(fmt.Sprintf(subjects[user], name, i), nc.NewInbox(), []byte(body))
	}
	admin := c.connect(c.admin(0), c.onlyNode(0))
	// stored counts the three kinds of message with the given name that have had an effect.
	stored := func(ctx context.Context, name string) (int, error) {
		d, err := client.Declare(admin).View(ctx, name)
		if wire.AsError(err) != nil && wire.AsError(err).Code == wire.HiveNotDeclared {
			d, err = &wire.Declaration{}, nil
		}
		stream, streamErr := c.jetStream(admin).Stream(ctx, wire.BucketStream(wire.BucketNetworks))
		if err = errors.Join(err, streamErr); err != nil {
			return 0, err
		}
		info, err := stream.Info(ctx, jetstream.WithSubjectFilter(wire.KeySubject(wire.BucketNetworks, name+".*")))
		if err != nil {
			return 0, err
		}
		return len(d.Agents) + len(info.State.Subjects), nil
	}
	natstest.Eventually(t, clusterLimit, "the users can write before the partition", func() bool {
		for user := range subjects {
			_ = send(user, "early", 0) // repeated until it is stored
		}
		return retry(t, "count", func(ctx context.Context) (int, error) { return stored(ctx, "early") }) == len(subjects)
	})

	network.isCut.Store(true)
	var revocations []*program
	for user := range subjects {
		revocations = append(revocations, c.launch("user", "revoke", user, "--context", c.admin(0), "--nats", "tls://"+c.hosts[0]))
	}
	for _, p := range revocations {
		if p.waitExit(clusterLimit) != 0 || !strings.Contains(p.out.String(), "not confirmed by: "+c.hosts[2]) {
			t.Fatalf("%v: exit %d", p, p.exitCode)
		}
	}
	// The node has not heard of a user who logs in now, and must not call the key wrong.
	dave := c.path("dave.json")
	c.must("login", c.asAdmin("user", "add", "trigger:dave", "--nats", "tls://"+c.hosts[0]), "--out", dave)
	c.refused(5, "cannot check a new user", "status", "--context", dave, "--nats", "tls://"+c.hosts[2])
	var senders sync.WaitGroup
	sending, cancel := context.WithTimeout(t.Context(), clusterLimit)
	defer cancel()
	for user, nc := range connections {
		if !nc.IsConnected() {
			t.Fatalf("%s is not connected, so the node was not cut off", user)
		}
		senders.Go(func() {
			for i := 0; !nc.IsClosed() && (i%50 > 0 || ctxtime.Sleep(sending, time.Millisecond)); i++ {
				_ = send(user, "late", i) // fails once the user is rejected
			}
		})
	}
	ctxtime.Sleep(sending, 200*time.Millisecond)
	network.isCut.Store(false)
	if senders.Wait(); sending.Err() != nil {
		t.Fatal("the node does not reject the revoked users")
	}

	// Triggers are applied in order, so one more shows that the others have had their chance.
	natstest.Eventually(t, clusterLimit, "the new user can connect to the node", func() bool {
		nc, err := client.Connect(dave, c.onlyNode(2), nats.Timeout(startLimit))
		if errors.Is(err, nats.ErrAuthorization) {
			t.Fatal("the node rejects a valid key")
		} else if err == nil {
			t.Cleanup(nc.Close)
			connections["trigger:eve"] = nc
		}
		return err == nil
	})
	natstest.Eventually(t, clusterLimit, "another user can write through the node", func() bool {
		_ = send("trigger:eve", "after", 0)
		return retry(t, "count", func(ctx context.Context) (int, error) { return stored(ctx, "after") }) == 1
	})
	if n := retry(t, "count", func(ctx context.Context) (int, error) { return stored(ctx, "late") }); n > 0 {
		t.Errorf("%d messages that were sent after the revocation are stored", n)
	}
}
