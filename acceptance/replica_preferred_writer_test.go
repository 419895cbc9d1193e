package acceptance

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// writeLoad sends changes continuously, and checks that the acknowledged ones are stored.
type writeLoad struct {
	t          *testing.T
	nc         *nats.Conn
	stop       atomic.Bool
	waitLong   atomic.Bool // use a long timeout, so that a slow reply does not count as lost
	done       sync.WaitGroup
	lost       atomic.Int64         // requests without a reply
	duplicates atomic.Int64         // requests that got two replies
	last       [4]map[string]string // what was acknowledged last, by hive and agent
}

func startWriteLoad(t *testing.T, url string) *writeLoad {
	c := &writeLoad{t: t, nc: natstest.Connect(t, url, nats.CustomInboxPrefix("_INBOX.changing"))}
	t.Cleanup(c.end)
	answered := map[string]bool{}
	if _, err := natstest.Connect(t, url).Subscribe("_INBOX.changing.>", func(m *nats.Msg) {
		if answered[m.Subject] {
			c.duplicates.Add(1)
		}
		answered[m.Subject] = true
	}); err != nil {
		t.Fatal(err)
	}
	for i := range c.last {
		hive := fmt.Sprintf("own%d", i)
		c.last[i] = map[string]string{}
		c.done.Go(func() {
			for n := 0; !c.stop.Load(); n, _ = n+1, <-time.After(betweenRequests) {
				id, agent, to := fmt.Sprintf("%s-%d", hive, n), fmt.Sprintf("agent%d", n%20), []string{"up", "paused"}[n/20%2]
				for !t.Failed() {
					limit := 300 * time.Millisecond
					if c.waitLong.Load() {
						limit = startLimit
					}
					a, err := tryRequest(c.nc, limit, "muster.declare.set."+hive+"."+agent, stateBody(to), "Muster-Request-Id", id)
					if err == nil && a.failure == nil {
						c.last[i][agent] = to
						break
					}
					if err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, nats.ErrNoResponders) || err == nil && !a.failure.Retryable {
						t.Errorf("%s: %v %s", id, err, a.raw)
						return
					}
					if err == nil || errors.Is(err, nats.ErrNoResponders) {
						<-time.After(20 * time.Millisecond)
					}
					if err != nil {
						c.lost.Add(1)
					}
				}
			}
		})
	}
	return c
}

func (c *writeLoad) end() {
	c.stop.Store(true)
	c.done.Wait()
}

// check stops the load and verifies the stored records. Like any caller, it repeats a read that gets a
// retryable error, because a replica learns of the end of an outage only at its next poll.
func (c *writeLoad) check() {
	c.t.Helper()
	c.end()
	for i, last := range c.last {
		reply, err := (*requestStats)(nil).requestUntilFinal(c.nc, fmt.Sprintf("muster.declare.view.own%d", i), "")
		if err != nil {
			c.t.Fatal(err)
		}
		hive := reply.mustSucceed(c.t)
		for agent, to := range last {
			if got := string(hive.Agents[agent].State); got != to {
				c.t.Errorf("own%d: %s is %s, and %s was acknowledged last", i, agent, got, to)
			}
		}
	}
	if n := c.duplicates.Load(); n > 0 {
		c.t.Errorf("%d requests were answered twice", n)
	}
}

// setRequestCount returns how many declare.set requests a replica has received.
func setRequestCount(t *testing.T, p *program) int {
	t.Helper()
	for name, value := range series(t, p) {
		if strings.HasPrefix(name, "muster_requests_total{") && strings.Contains(name, `"declare"`) && strings.Contains(name, `"set"`) {
			n, err := strconv.ParseFloat(value, 64)
			if err != nil {
				t.Fatal(err)
			}
			return int(n)
		}
	}
	t.Fatal("no count of requests")
	return 0
}

// waitBusiest waits until one replica gets nearly all changes, and returns its index.
func waitBusiest(t *testing.T, replicas []*program) int {
	t.Helper()
	found := -1
	natstest.Eventually(t, startLimit, "one replica gets nearly all changes", func() bool {
		before := make([]int, len(replicas))
		for i, p := range replicas {
			before[i] = setRequestCount(t, p)
		}
		all, most := 0, 0
		for polls := 0; all <= 30 && polls < 20; polls++ {
			<-time.After(time.Second)
			all = 0
			for i, p := range replicas {
				n := setRequestCount(t, p) - before[i]
				if all += n; n > most {
					most, found = n, i
				}
			}
		}
		return all > 30 && most*10 >= all*9
	})
	return found
}

// preferredWriters counts the replicas whose log says that they are the preferred writer.
func preferredWriters(replicas []*program) (n int) {
	for _, p := range replicas {
		log := p.err.String()
		n += strings.Count(log, "function=declare most_come_here=true") - strings.Count(log, "function=declare most_come_here=false")
	}
	return n
}

// One of three replicas gets nearly all changes. When it is stopped, killed or stops responding,
// another takes over, and the requests that callers repeat meanwhile are applied once.
func TestReplicas_OneGetsTheChanges(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		lines, replicas := make([]*natstest.Proxy, 3), make([]*program, 3)
		serve := func(i int) {
			lines[i] = natstest.StartProxy(t, s.URL())
			replicas[i] = serveProcess(t, lines[i].URL(), "declare")
		}
		for i := range replicas {
			serve(i)
		}
		others := func(i int) []*program { return slices.Delete(slices.Clone(replicas), i, i+1) }
		c := startWriteLoad(t, s.URL())
		c.waitLong.Store(true)

		i := waitBusiest(t, replicas)
		lost := c.lost.Load()
		replicas[i].signal(syscall.SIGTERM)
		waitBusiest(t, others(i))
		if n := c.lost.Load() - lost; n > 0 {
			t.Errorf("%d replies were lost during a graceful stop", n)
		}
		c.waitLong.Store(false)
		serve(i)

		i = waitBusiest(t, replicas)
		replicas[i].signal(syscall.SIGKILL)
		waitBusiest(t, others(i))
		serve(i)

		i = waitBusiest(t, replicas)
		// The connection is restored before the replica reconnects, because a stalled handshake
		// would stop fake time.
		lines[i].Blackhole(true)
		natstest.Eventually(t, promisedLimit(2*time.Second), "another replica takes over", func() bool { return preferredWriters(others(i)) > 0 })
		<-time.After(time.Second)
		lines[i].Blackhole(false)
		waitBusiest(t, replicas)
		c.check()
	})
}

// The preferred writer is partitioned and receives no heartbeats, so there are two preferred
// writers. After the partition, one steps down. In a cluster each replica has its own server.
func TestReplicas_CutOffAndBack(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		var lines []*natstest.Proxy
		var replicas []*program
		for i := range 3 {
			lines = append(lines, natstest.StartProxy(t, s.URL()))
			replicas = append(replicas, serveProcess(t, lines[i].URL(), "declare"))
		}

		c := startWriteLoad(t, s.URL())
		i := waitBusiest(t, replicas)
		lines[i].Cut()
		waitBusiest(t, slices.Delete(slices.Clone(replicas), i, i+1))
		natstest.Eventually(t, startLimit, "there are two preferred writers", func() bool { return preferredWriters(replicas) == 2 })
		lines[i].Heal()
		natstest.Eventually(t, startLimit, "one preferred writer steps down", func() bool { return preferredWriters(replicas) == 1 })
		waitBusiest(t, replicas)
		c.check()
	})
}

// A replica whose server stops responding elects itself, but sends that server no extra subscriptions.
func TestReplicas_DoNotSubscribeOnASilentServer(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		lines, replicas := make([]*natstest.Proxy, 2), make([]*program, 2)
		for i := range replicas {
			lines[i] = natstest.StartProxy(t, s.URL())
			replicas[i] = serveProcess(t, lines[i].URL(), "declare")
		}
		c := startWriteLoad(t, s.URL())
		// A replica that has been the preferred writer knows the server's limit, and can subscribe at once.
		i := waitBusiest(t, replicas)
		lines[i].Blackhole(true)
		natstest.Eventually(t, startLimit, "the other replica takes over", func() bool { return preferredWriters(replicas) == 2 })
		<-time.After(time.Second)
		lines[i].Blackhole(false)
		natstest.Eventually(t, startLimit, "one preferred writer steps down", func() bool { return preferredWriters(replicas) == 1 })
		i = 1 - waitBusiest(t, replicas)

		var subscribed atomic.Int64
		lines[i].OnClientBytes(func(b []byte) {
			if strings.HasPrefix(string(b), "SUB muster.declare.") {
				subscribed.Add(1)
			}
		})
		lines[i].DropToClient(true)
		natstest.Eventually(t, startLimit, "the replica elects itself", func() bool { return preferredWriters(replicas[i:i+1]) == 1 })
		<-time.After(time.Second)
		if n := subscribed.Load(); n > 0 {
			t.Errorf("the replica sent %d subscriptions", n)
		}
		lines[i].DropToClient(false)
		c.check()
	})
}

// Users from an older release may not exchange heartbeats. Their replicas are ready, serve
// requests, and log the missing permission.
func TestReplicas_WithUsersOfAnOlderRelease(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
		full.generateUsers("conf", "function:declare")
		p := full.userPermissions()["function.declare"]
		const heartbeats = "muster.declare._signs"
		older := permissions{publish: without(p.publish, heartbeats), subscribe: without(p.subscribe, heartbeats)}
		if len(older.publish) == len(p.publish) || len(older.subscribe) == len(p.subscribe) {
			t.Fatalf("the generated user lacks %s: %+v", heartbeats, p)
		}
		s := serverWithUsers(t, userConfig("function.declare", older, true)+`{user: "caller", password: "less"}`)
		url := func(user string) string { return strings.Replace(s.URL(), "nats://", "nats://"+user+":less@", 1) }
		var replicas []*program
		for range 2 {
			replicas = append(replicas, serveAs(t, url("function.declare"), "declare", "--inbox-prefix", "_INBOX.function.declare"))
		}
		nc := natstest.Connect(t, url("caller"))
		for i := range 20 {
			mustRequest(t, nc, fmt.Sprintf("muster.declare.set.h1.a%d", i), stateBody("up")).mustSucceed(t)
		}
		for _, r := range replicas {
			natstest.Eventually(t, startLimit, "the replica is ready, and has logged the missing permission once", func() bool {
				status, _ := r.get("/readyz")
				return status == 200 && strings.Count(r.err.String(), "not permitted to exchange heartbeats") == 1
			})
			if text := r.err.String(); strings.Contains(text, "ermissions violation") {
				t.Errorf("the refusal itself is logged, too: %s", text)
			}
		}
	})
}
