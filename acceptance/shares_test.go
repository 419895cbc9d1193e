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

	"muster/runtime/natstest"
)

// changing keeps asking for changes and holds that each one that was acknowledged is stored.
type changing struct {
	t       *testing.T
	nc      *nats.Conn
	stop    atomic.Bool
	patient atomic.Bool // an answer that is slow does not count as lost
	done    sync.WaitGroup
	lost    atomic.Int64         // answers
	twice   atomic.Int64         // requests that had two
	last    [4]map[string]string // what was acknowledged last, by hive and agent
}

func keepChanging(t *testing.T, url string) *changing {
	c := &changing{t: t, nc: natstest.Connect(t, url, nats.CustomInboxPrefix("_INBOX.changing"))}
	t.Cleanup(c.end)
	answered := map[string]bool{}
	if _, err := natstest.Connect(t, url).Subscribe("_INBOX.changing.>", func(m *nats.Msg) {
		if answered[m.Subject] {
			c.twice.Add(1)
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
					if c.patient.Load() {
						limit = startLimit
					}
					a, err := try(c.nc, limit, "muster.declare.set."+hive+"."+agent, state(to), "Muster-Request-Id", id)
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

func (c *changing) end() {
	c.stop.Store(true)
	c.done.Wait()
}

// check ends it, and looks at what is stored.
func (c *changing) check() {
	c.t.Helper()
	c.end()
	for i, last := range c.last {
		hive := ask(c.t, c.nc, fmt.Sprintf("muster.declare.view.own%d", i), "").ok(c.t)
		for agent, to := range last {
			if got := string(hive.Agents[agent].State); got != to {
				c.t.Errorf("own%d: %s is %s, and %s was acknowledged last", i, agent, got, to)
			}
		}
	}
	if n := c.twice.Load(); n > 0 {
		c.t.Errorf("%d requests were answered twice", n)
	}
}

// sets is how many changes a replica was asked for.
func sets(t *testing.T, p *program) int {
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

// busiest waits until one of the replicas gets nearly all changes, and returns which.
func busiest(t *testing.T, replicas []*program) int {
	t.Helper()
	found := -1
	natstest.Eventually(t, startLimit, "one replica gets nearly all changes", func() bool {
		before := make([]int, len(replicas))
		for i, p := range replicas {
			before[i] = sets(t, p)
		}
		all, most := 0, 0
		for looks := 0; all <= 30 && looks < 20; looks++ {
			<-time.After(time.Second)
			all = 0
			for i, p := range replicas {
				n := sets(t, p) - before[i]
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
		c := keepChanging(t, s.URL())
		c.patient.Store(true)

		i := busiest(t, replicas)
		lost := c.lost.Load()
		replicas[i].signal(syscall.SIGTERM)
		busiest(t, others(i))
		if n := c.lost.Load() - lost; n > 0 {
			t.Errorf("%d answers were lost by a replica that was told to stop", n)
		}
		c.patient.Store(false)
		serve(i)

		i = busiest(t, replicas)
		replicas[i].signal(syscall.SIGKILL)
		busiest(t, others(i))
		serve(i)

		i = busiest(t, replicas)
		// The line is restored before the replica reconnects: a stalled handshake would stop fake time.
		lines[i].Blackhole(true)
		natstest.Eventually(t, ruleLimit(2*time.Second), "another replica takes over", func() bool { return preferredWriters(others(i)) > 0 })
		<-time.After(time.Second)
		lines[i].Blackhole(false)
		busiest(t, replicas)
		c.check()
	})
}

// The busiest replica is cut off and hears of no other, so that two think that they are it. When it is back, one gives way. In a cluster
// each replica has a server of its own.
func TestReplicas_CutOffAndBack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		var lines []*natstest.Proxy
		var replicas []*program
		for i := range 3 {
			lines = append(lines, natstest.StartProxy(t, s.URL()))
			replicas = append(replicas, serveProcess(t, lines[i].URL(), "declare"))
		}

		c := keepChanging(t, s.URL())
		i := busiest(t, replicas)
		lines[i].Cut()
		busiest(t, slices.Delete(slices.Clone(replicas), i, i+1))
		natstest.Eventually(t, startLimit, "two think that they are it", func() bool { return preferredWriters(replicas) == 2 })
		lines[i].Heal()
		natstest.Eventually(t, startLimit, "one gives way", func() bool { return preferredWriters(replicas) == 1 })
		busiest(t, replicas)
		c.check()
	})
}

// Replicas whose users were made by an older release may not hear of each other. They are ready, serve as before, and say it.
func TestReplicas_WithUsersOfAnOlderRelease(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full := &lockedServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
		full.makeUsers("conf", "function:declare")
		p := full.permits()["function.declare"]
		const signs = "muster.declare._signs"
		older := permits{publish: without(p.publish, signs), subscribe: without(p.subscribe, signs)}
		if len(older.publish) == len(p.publish) || len(older.subscribe) == len(p.subscribe) {
			t.Fatalf("%s is not permitted today: %+v", signs, p)
		}
		s := serverWithUsers(t, lesser("function.declare", older, true)+`{user: "caller", password: "less"}`)
		url := func(user string) string { return strings.Replace(s.URL(), "nats://", "nats://"+user+":less@", 1) }
		var replicas []*program
		for range 2 {
			replicas = append(replicas, serveAs(t, url("function.declare"), "declare", "--inbox-prefix", "_INBOX.function.declare"))
		}
		nc := natstest.Connect(t, url("caller"))
		for i := range 20 {
			ask(t, nc, fmt.Sprintf("muster.declare.set.h1.a%d", i), state("up")).ok(t)
		}
		for _, r := range replicas {
			natstest.Eventually(t, startLimit, "ready, and said once", func() bool {
				status, _ := r.get("/readyz")
				return status == 200 && strings.Count(r.err.String(), "may not hear of each other") == 1
			})
			if text := r.err.String(); strings.Contains(text, "ermissions violation") {
				t.Errorf("the refusal itself is logged, too: %s", text)
			}
		}
	})
}
