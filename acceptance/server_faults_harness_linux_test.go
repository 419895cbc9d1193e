package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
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

// waitReplicated waits until every node holds a current copy of every stream, as an operator does
// before stopping the next node.
func (c *serverCluster) waitReplicated(context string) {
	c.t.Helper()
	c.waitReady()
	natstest.Eventually(c.t, clusterLimit, "status shows three nodes", func() bool {
		out, _ := runQuietly("status", "--context", context)
		return strings.Contains(out, "3 up (1 may fail)")
	})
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
// declarations are in order and include each change, once repeats are skipped by their id. admin reads the events.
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
	seen := map[string]uint64{} // revisions by event id
	for last := uint64(0); len(missing) > 0; {
		m, err := events.Next(jetstream.NextMaxWait(clusterLimit))
		if err != nil {
			t.Fatalf("%d changes have no event: %v", len(missing), err)
		}
		revision, _ := strconv.ParseUint(strings.Fields(m.Headers().Get(wire.HeaderStreamSource))[1], 10, 64)
		id := m.Headers().Get(wire.HeaderCEID)
		if seen[id] == revision {
			continue
		} else if seen[id] = revision; revision <= last {
			t.Fatalf("the event of revision %d follows that of %d", revision, last)
		}
		last = revision
		delete(missing, revision)
	}
	t.Logf("%d acknowledged changes are stored, each with its event", len(changes))
}

// runQuietly runs a muster command that may fail, without logging it if the test fails.
func runQuietly(args ...string) (string, error) {
	out, err := exec.Command(musterBinary(), args...).Output()
	return string(out), err
}
