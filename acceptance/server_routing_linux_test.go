package acceptance

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// preferredNode waits until exactly one of the running nodes is the preferred writer of declare.
func (c *serverCluster) preferredNode() (found int) {
	c.t.Helper()
	natstest.Eventually(c.t, clusterLimit, "one node is the preferred writer", func() bool {
		count := 0
		for i, n := range c.nodes {
			if n.running() && preferredWriters(c.nodes[i:i+1]) == 1 {
				found, count = i, count+1
			}
		}
		return count == 1
	})
	return found
}

// sendDuring sends changes to the given nodes, without retries, until fault has returned and 50 more
// have succeeded. It returns the errors of the requests that got no reply.
func (c *serverCluster) sendDuring(context string, nodes []int, timeout time.Duration, fault func()) (lost []error) {
	c.t.Helper()
	var (
		callers   sync.WaitGroup
		mu        sync.Mutex
		succeeded atomic.Int64
		done      atomic.Bool
	)
	for _, i := range nodes {
		nc := c.connect(context, c.onlyNode(i))
		callers.Go(func() {
			for n := 0; !done.Load(); n, _ = n+1, <-time.After(2*time.Millisecond) {
				subject := fmt.Sprintf("muster.declare.set.from%d.a", i)
				if a, err := tryRequest(nc, timeout, subject, stateBody([]string{"up", "paused"}[n%2])); err != nil {
					mu.Lock()
					lost = append(lost, fmt.Errorf("node %d at %s: %w", i+1, time.Now().Format(clockFormat), err))
					mu.Unlock()
				} else if a.failure == nil {
					succeeded.Add(1)
				}
			}
		})
	}
	defer callers.Wait()
	defer done.Store(true)
	awaitMore := func() {
		want := succeeded.Load() + 50
		natstest.Eventually(c.t, clusterLimit, "changes succeed", func() bool { return succeeded.Load() >= want })
	}
	awaitMore()
	fault()
	awaitMore()
	return // the deferred calls complete lost
}

func TestServerCluster_RoutesChangesToTheLeader(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 3)
	operator := c.login("operator")
	except := func(i int) []int { return []int{(i + 1) % 3, (i + 2) % 3} }

	natstest.Eventually(t, clusterLimit, "the preferred writer gets all changes of the other nodes' callers", func() bool {
		others := except(c.preferredNode())
		count := func() int { return setRequestCount(t, c.nodes[others[0]]) + setRequestCount(t, c.nodes[others[1]]) }
		before := count()
		return len(c.sendDuring(operator, others, startLimit, func() {})) == 0 && count() == before
	})

	follower := except(c.preferredNode())[0]
	if lost := c.sendDuring(operator, except(follower), startLimit, c.nodes[follower].freeze); len(lost) > 0 {
		t.Errorf("with a frozen follower: %v", lost)
	}
	c.nodes[follower].signal(syscall.SIGCONT)
	c.waitReplicated(operator)

	// The node still leads while its replica stops, and can lead again before its replica is ready.
	leader := c.preferredNode()
	if lost := c.sendDuring(operator, except(leader), startLimit, func() {
		c.stop(leader, syscall.SIGTERM)
		c.start(leader)
		c.waitReplicated(operator)
	}); len(lost) > 0 {
		t.Errorf("during a restart of the leader: %v", lost)
	}

	// A crash loses the requests in flight. Later ones get a reply, also before a new leader is elected.
	leader = c.preferredNode()
	lost := c.sendDuring(operator, except(leader), 3*time.Second, func() { c.stop(leader, syscall.SIGKILL) })
	if err := errors.Join(lost...); errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("after a crash of the leader: %v", err)
	}
}
