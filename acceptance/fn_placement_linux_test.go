package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/custom"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Each of these functions has one kind of background work, so that no other kind can start its replica.
// The work adds to the record k.
var placedFunctions = map[string]string{
	"timed":     `ops: { add, start: (c) => c.setTimer("t", 1000, "again"), again(c) { c.send("timed.add", {}, "k"); c.setTimer("t", 1000, "again") } }`,
	"scheduled": `ops: { add }, schedules: [{ when: "every 1s", op: "add", key: "k" }]`,
	"reacting":  `ops: { add }, on: { scheduled: (c) => c.send("reacting.add", {}, "k") }`,
	"triggered": `ops: { add }`,
}

// placedCluster runs placedFunctions on its last node.
type placedCluster struct {
	*serverCluster
	nc *nats.Conn // an admin's, to the first node
	js jetstream.JetStream
}

func deployPlaced(t *testing.T, cluster *serverCluster) placedCluster {
	c := placedCluster{serverCluster: cluster, nc: cluster.connect(cluster.admin(0), cluster.onlyNode(0))}
	var err error
	if c.js, err = jetstream.New(c.nc); err != nil {
		t.Fatal(err)
	}

	c.asAdmin("function", "grant", "reacting", "--events", "scheduled")
	for _, name := range []string{"triggered", "timed", "scheduled", "reacting"} {
		source := fmt.Sprintf(`function add(c, r) { r.n = (r.n ?? 0) + 1; return r }; export default { name: %q, %s }`, name, placedFunctions[name])
		c.asAdmin("function", "deploy", c.writeFile("index.js", source))
	}
	mustRequest(t, c.nc, "muster.timed.start.k", "").mustDecode(t, &struct{}{})
	return c
}

func (c placedCluster) deployment(function string) *wire.Deployment {
	return retry(c.t, "the deployment of "+function, func(ctx context.Context) (*wire.Deployment, error) {
		return client.Registry(c.nc).Deployment(ctx, function)
	})
}

// moveLeader makes a node lead a stream, or a consumer. kind and name are parts of JetStream's API subjects.
func (c placedCluster) moveLeader(kind, name string, node int) {
	server := c.deployment("timed").Nodes[node].Node
	natstest.Eventually(c.t, clusterLimit, server+" leads "+name, func() bool {
		info, err := c.nc.Request("$JS.API."+kind+".INFO."+name, nil, time.Second)
		if err == nil && strings.Contains(string(info.Data), fmt.Sprintf(`"leader":%q`, server)) {
			return true
		}

		placement := fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, server)
		_, _ = c.nc.Request("$JS.API."+kind+".LEADER.STEPDOWN."+name, placement, time.Second) // the info shows the result
		return false
	})
}

// moveFunctions makes the last node lead the buckets, while only the first sees that triggers wait.
func (c placedCluster) moveFunctions() {
	for name := range placedFunctions {
		c.moveLeader("STREAM", wire.BucketStream(custom.Bucket(name)), 2)
	}
	c.moveLeader("CONSUMER", wire.StreamTriggers+"."+wire.DurableTriggers("triggered"), 0)
}

func (c placedCluster) awaitIdle(function string, nodes ...int) {
	natstest.Eventually(c.t, clusterLimit, fmt.Sprint(function, " is idle on the nodes ", nodes), func() bool {
		<-time.After(250 * time.Millisecond)
		states := c.deployment(function).Nodes
		return !slices.ContainsFunc(nodes, func(i int) bool { return states[i].State != wire.NodeIdle })
	})
}

// awaitWork waits until each function has changed its record. It sends them no request, which would
// start a replica.
func (c placedCluster) awaitWork() {
	began := time.Now()
	event := fmt.Appendf(nil, `{"specversion":"1.0","id":"%d","source":"/test","type":"t","data":{}}`, began.UnixNano())
	retry(c.t, "a trigger", func(ctx context.Context) (*jetstream.PubAck, error) {
		return c.js.Publish(ctx, "muster.trigger.triggered.add.k", event)
	})

	for _, name := range []string{"scheduled", "timed", "triggered", "reacting"} {
		bucket := custom.Bucket(name)
		changed := retry(c.t, "the work of "+name, func(ctx context.Context) (time.Time, error) {
			stream, err := c.js.Stream(ctx, wire.BucketStream(bucket))
			if err != nil {
				return time.Time{}, err
			}

			// A write that was under way at a fault is no evidence. Only the trigger is certainly newer.
			from := began
			if name != "triggered" {
				from = began.Add(time.Second)
			}
			return firstWriteAfter(ctx, stream, wire.KeySubject(bucket, "k"), from)
		})
		c.t.Logf("%s works after %v", name, changed.Sub(began).Round(100*time.Millisecond))
	}
}

func firstWriteAfter(ctx context.Context, stream jetstream.Stream, subject string, from time.Time) (time.Time, error) {
	m, err := stream.GetLastMsgForSubject(ctx, subject)
	if err != nil {
		return time.Time{}, err
	}
	if !m.Time.After(from) {
		return time.Time{}, fmt.Errorf("the last write was at %v", m.Time)
	}

	for next := uint64(1); ; next = m.Sequence + 1 {
		if m, err = stream.GetMsg(ctx, next, jetstream.WithGetMsgSubject(subject)); err != nil {
			return time.Time{}, err
		}
		if m.Time.After(from) {
			return m.Time, nil
		}
	}
}

// checkTakeover checks that the other nodes do the work of the last one, which has just failed.
func (c placedCluster) checkTakeover() {
	c.awaitWork()
	for name := range placedFunctions {
		retry(c.t, "a request to "+name, func(context.Context) (bool, error) {
			r, err := tryRequest(c.nc, 3*time.Second, wire.Subject(name, "add", "probe"), "")
			if err == nil && r.failure != nil {
				err = fmt.Errorf("the reply is %s", r.raw)
			}
			return true, err
		})
	}
}

func TestPlacement_OneNodeWorksAndAnotherTakesOver(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	for name, fail := range map[string]func(*partition){
		"killed":  func(p *partition) { p.c.stop(2, syscall.SIGKILL) },
		"frozen":  func(p *partition) { p.c.nodes[2].signal(syscall.SIGSTOP) },
		"cut off": func(p *partition) { p.isCut.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			cluster, network := startPartitionable(t)
			c := deployPlaced(t, cluster)
			c.moveFunctions()
			c.awaitIdle("triggered", 0, 1, 2)
			c.awaitWork()
			for name := range placedFunctions {
				c.awaitIdle(name, 0, 1)
			}

			t.Log("the node is", name)
			fail(network)
			c.checkTakeover()
		})
	}
}

func TestPlacement_BesideOlderNodes(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	released := buildReleased(t, fourthRelease)
	for name, binaries := range map[string][]string{
		"an older node fails": {"", "", released},
		"a newer node fails":  {released, released, ""},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := newServerCluster(t, 3, nodePorts(t))
			for i, binary := range binaries {
				cluster.binary = binary
				cluster.start(i)
			}
			cluster.binary = ""
			cluster.waitReady()

			c := deployPlaced(t, cluster)
			c.moveFunctions()
			c.awaitIdle("triggered", 0, 1, 2)
			c.awaitWork()

			t.Log("the node is killed")
			c.stop(2, syscall.SIGKILL)
			c.checkTakeover()
		})
	}
}
