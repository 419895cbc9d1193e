package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Every revision of a hot key is an event, whatever happens to the leader of the events stream.
func TestEventsUnderAHotKeyOnThreeNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a, b := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	received := watchEvents(t, c.URL())
	nc := natstest.Connect(t, c.Node(2).URL())
	stop, cancel := context.WithCancel(t.Context())
	var changed, failed atomic.Uint64
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range 32 {
		r := []*replica{a, b}[i%2]
		wg.Go(func() {
			for n := 0; stop.Err() == nil; n++ {
				got, err := tryRequest(nc, 2*time.Second, r.subject(fmt.Sprintf("set.hot.a%d", i)), stateBody([]string{"up", "paused"}[n%2]))
				if err != nil || got.failure != nil {
					failed.Add(1)
					<-time.After(20 * time.Millisecond)
					continue
				}
				changed.Add(1)
			}
		})
	}
	moreChanges := func() {
		before := changed.Load()
		natstest.Eventually(t, recoveryLimit, "changes continue", func() bool { return changed.Load() > before+500 })
	}
	moreChanges()
	c.StepDown("MUSTER_EVENTS")
	moreChanges()
	leader := c.StreamLeader("MUSTER_EVENTS")
	leader.Stop()
	<-time.After(1500 * time.Millisecond) // the callers may have lost their own server
	leader.Up()
	moreChanges()
	cancel()
	wg.Wait()
	c.WaitReady() // a request gets no reply from a server that is starting, or during an election
	c.StreamLeader("KV_muster_wanted")
	rev := wantedBucket(t, natstest.Connect(t, c.URL())).lastMessage("hot").Sequence
	received.waitRevision("muster.event.hive.hot", rev)
	if n := received.uniqueCount("muster.event.hive.hot"); uint64(n) != rev { // the bucket holds nothing else
		t.Errorf("%d events of %d revisions", n, rev)
	}
	if received.withIDs > 0 { // the writers have stopped
		t.Errorf("%d events have a message id, with which the server can lose them", received.withIDs)
	}
	t.Logf("%d changes (%d failed) in %d revisions", changed.Load(), failed.Load(), rev)
}

// The server that leads both the declarations and the events is killed. NATS alone would resume the
// events after half a minute. The replicas detect the stall and ask for another leader.
func TestEventsGoOnWhenTheirServerIsKilled(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	servers := startServers(t, 3)
	url := joinURLs(servers)
	var replicas []*program
	for range 2 {
		replicas = append(replicas, serveProcess(t, url, "declare", "--replicas", "3"))
	}
	nc := natstest.Connect(t, url)
	received, err := nc.SubscribeSync("muster.event.hive.*")
	if err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, startLimit, "a write is stored", func() bool { // three processes sync it
		return succeeds(nc, "muster.declare.set.before.a", stateBody("up"))
	})
	if _, err := received.NextMsg(startLimit); err != nil {
		t.Fatalf("no event: %v", err)
	}
	leader := ""
	natstest.Eventually(t, recoveryLimit, "one server leads both", func() bool {
		leader = leaderOf(t, nc, wire.StreamEvents)
		if leader == leaderOf(t, nc, "KV_muster_wanted") {
			return true
		}
		_, _ = nc.Request("$JS.API.STREAM.LEADER.STEPDOWN.KV_muster_wanted", nil, time.Second)
		return false
	})
	for _, s := range servers {
		if s.name == leader {
			s.kill()
		}
	}
	var written time.Time
	natstest.Eventually(t, recoveryLimit, "writes work again", func() bool {
		a, err := tryRequest(nc, time.Second, "muster.declare.set.after.a", stateBody("up"))
		written = time.Now()
		return err == nil && a.failure == nil
	})
	var m *nats.Msg
	natstest.Eventually(t, recoveryLimit, "the event of a write after the kill", func() bool {
		m, err = received.NextMsg(100 * time.Millisecond)
		return err == nil && m.Subject == "muster.event.hive.after"
	})
	intervened := slices.ContainsFunc(replicas, func(p *program) bool { return strings.Contains(p.err.String(), "requested a leader election") })
	if waited := time.Since(written); waited > 25*time.Second && !intervened {
		t.Errorf("the events stalled for %v, and no replica requested a leader election", waited)
	}
}
