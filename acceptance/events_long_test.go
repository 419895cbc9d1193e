package acceptance

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The leader of the events stream steps down while it copies, and is elected again before its successor has
// copied anything. Within a minute of that, nats-server 2.15 loses some revisions if they have a Nats-Msg-Id.
func TestEventsSurviveTheReturnOfTheirLeader(t *testing.T) {
	tier.Full(t)
	const writers = 64
	c := natstest.StartCluster(t, 3)
	a, _ := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	nc := natstest.Connect(t, c.Node(2).URL())
	writing, cancel := context.WithTimeout(t.Context(), time.Minute)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range writers {
		wg.Go(func() {
			for n := 0; writing.Err() == nil; n++ {
				_, _ = tryRequest(nc, 2*time.Second, a.subject(fmt.Sprintf("set.h%d.a", i)), stateBody([]string{"up", "paused"}[n%2])) // only what is stored counts
			}
		})
	}
	for writing.Err() == nil {
		<-time.After(700 * time.Millisecond) // a new leader begins to copy after 200 to 800 ms
		leader := leaderOf(t, nc, wire.StreamEvents)
		for _, body := range []string{"", fmt.Sprintf(`{"placement":{"preferred":%q}}`, leader)} {
			_, _ = nc.Request(wire.APILeaderStepDown(wire.StreamEvents), []byte(body), 200*time.Millisecond) // an election may be under way
			c.StreamLeader(wire.StreamEvents)
		}
	}
	wg.Wait()
	received, bucket := watchEvents(t, c.URL()), wantedBucket(t, nc)
	for i := 0; i < writers && !t.Failed(); i++ {
		received.waitRevision(fmt.Sprint("muster.event.hive.h", i), bucket.lastMessage(fmt.Sprint("h", i)).Sequence)
	}
}
