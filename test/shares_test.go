package test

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
	last    [8]map[string]string // what was acknowledged last, by hive and agent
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
						limit = 5 * time.Second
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
					c.lost.Add(1)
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
		for looks := 0; all <= 40 && looks < 20; looks++ {
			<-time.After(500 * time.Millisecond)
			all = 0
			for i, p := range replicas {
				n := sets(t, p) - before[i]
				if all += n; n > most {
					most, found = n, i
				}
			}
		}
		return all > 40 && most*10 >= all*9
	})
	return found
}

// One of three replicas gets nearly all changes. When it stops, is killed or stands still another one does, and what callers repeat meanwhile
// is done once.
func TestReplicas_OneGetsTheChanges(t *testing.T) {
	t.Parallel()
	s := natstest.Start(t)
	replicas := []*program{serveProcess(t, s.URL()), serveProcess(t, s.URL()), serveProcess(t, s.URL())}
	c := keepChanging(t, s.URL())
	c.patient.Store(true)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGSTOP} {
		i := busiest(t, replicas)
		lost := c.lost.Load()
		replicas[i].signal(sig)
		rest := append(append([]*program{}, replicas[:i]...), replicas[i+1:]...)
		busiest(t, rest)
		if sig == syscall.SIGTERM && c.lost.Load() != lost {
			t.Errorf("%d answers were lost by a replica that was told to stop", c.lost.Load()-lost)
		}
		c.patient.Store(false)
		if sig == syscall.SIGSTOP {
			replicas[i].signal(syscall.SIGCONT)
			continue
		}
		replicas[i] = serveProcess(t, s.URL())
	}
	busiest(t, replicas)
	c.check()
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
			replicas = append(replicas, serveProcess(t, lines[i].URL()))
		}
		holders := func() (n int) {
			for _, p := range replicas {
				said := p.err.String()
				n += strings.Count(said, "function=declare most_come_here=true") - strings.Count(said, "function=declare most_come_here=false")
			}
			return n
		}
		c := keepChanging(t, s.URL())
		i := busiest(t, replicas)
		lines[i].Cut()
		busiest(t, slices.Delete(slices.Clone(replicas), i, i+1))
		natstest.Eventually(t, startLimit, "two think that they are it", func() bool { return holders() == 2 })
		lines[i].Heal()
		natstest.Eventually(t, startLimit, "one gives way", func() bool { return holders() == 1 })
		busiest(t, replicas)
		c.check()
	})
}

// Replicas whose users were made by an older release may not hear of each other. They are ready, serve as before, and say it.
func TestReplicas_WithUsersOfAnOlderRelease(t *testing.T) {
	t.Parallel()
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
		r := launch(t, "serve", "declare", "--inbox-prefix", "_INBOX.function.declare", "--http", "127.0.0.1:0", "--nats="+url("function.declare"))
		r.waitReady()
		replicas = append(replicas, r)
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
}
