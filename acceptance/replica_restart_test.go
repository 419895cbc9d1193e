package acceptance

import (
	"bytes"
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

// betweenRequests is the pause of a caller that sends requests in a loop. It lets fake time advance.
const betweenRequests = 100 * time.Millisecond

// Two replicas are restarted in turn while 16 callers keep sending requests, with and without ids,
// on their own hives and on a shared one. Each SIGTERM is sent while requests are in flight.
func TestRollingRestartsLoseNothing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replicas := [2]*program{serveProcess(t, s.URL(), "declare"), serveProcess(t, s.URL(), "declare")}
		var conns [4]*nats.Conn
		for i := range conns {
			conns[i] = natstest.Connect(t, s.URL())
		}
		var stop atomic.Bool // also once a caller has failed
		var asked atomic.Int64
		inFlight := make(chan struct{})
		errs := make([]error, 16)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() {
				c := rollingCaller{nc: conns[i%len(conns)], id: i, asked: &asked}
				for n := 0; !stop.Load(); n, _ = n+1, <-time.After(betweenRequests) {
					if errs[i] = c.round(n); errs[i] != nil {
						stop.Store(true)
					}
					select { // in fake time the other callers are in the middle of their rounds
					case inFlight <- struct{}{}:
					default:
					}
				}
			})
		}
		for round := 0; round < 4 && !stop.Load(); round++ {
			before := asked.Load()
			natstest.Eventually(t, startLimit, "callers are served", func() bool { return asked.Load() > before+50 || stop.Load() })
			select {
			case <-inFlight:
			case <-time.After(startLimit): // a caller has failed
			}
			p := replicas[round%2]
			p.signal(syscall.SIGTERM)
			if code := p.waitExit(promisedLimit(25 * time.Second)); code != 0 {
				t.Errorf("round %d: exit code %d after SIGTERM", round, code)
			}
			replicas[round%2] = serveProcess(t, s.URL(), "declare")
		}
		stop.Store(true)
		wg.Wait()
		for i, err := range errs {
			if err != nil {
				t.Errorf("caller %d: %v", i, err)
			}
		}
	})
}

// rollingCaller sends requests in a closed loop, and checks that each reply matches its request.
type rollingCaller struct {
	nc    *nats.Conn
	id    int
	asked *atomic.Int64
	last  uint64
}

func (c *rollingCaller) round(n int) error {
	hive, agent := fmt.Sprintf("own%d", c.id), fmt.Sprintf("agent%d", c.id)
	if n%4 == 3 {
		hive = "shared"
	}
	st := []string{"up", "paused", "offline"}[n%3]
	var headers []string
	if c.id%4 == 0 {
		headers = []string{"Muster-Request-Id", fmt.Sprintf("c%d-%d", c.id, n)}
	}
	set, err := requestWithRetry(c.nc, 5*time.Second, "muster.declare.set."+hive+"."+agent, stateBody(st), headers...)
	c.asked.Add(1)
	if d := set.decl; err != nil || set.failure != nil || d.Hive != hive || string(d.Agents[agent].State) != st || d.Revision <= c.last {
		return fmt.Errorf("set %s.%s to %s after revision %d: %w: %s", hive, agent, st, c.last, err, set.raw)
	}
	c.last = set.decl.Revision
	view, err := requestWithRetry(c.nc, 5*time.Second, "muster.declare.view."+hive, "")
	c.asked.Add(1)
	if d := view.decl; err != nil || view.failure != nil || d.Hive != hive || string(d.Agents[agent].State) != st || d.Revision < c.last {
		return fmt.Errorf("view %s after revision %d, %s %s: %w: %s", hive, c.last, agent, st, err, view.raw)
	}
	id := fmt.Sprintf("mine-%d-%d", c.id, n) // an error names its request
	wrong, err := requestWithRetry(c.nc, 5*time.Second, "muster.declare.set."+hive+"."+agent, `{}`, "Muster-Request-Id", id)
	c.asked.Add(1)
	if err != nil || wrong.failure == nil || wrong.failure.RequestID != id {
		return fmt.Errorf("a request with id %s: %w: %s", id, err, wrong.raw)
	}
	return nil
}

// Replicas are killed between a write and its reply. Every acknowledged change is stored, and a
// request whose reply was lost is applied once, even if it is repeated after a newer change.
func TestKilledReplica(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		var lines [2]*natstest.Proxy
		var replicas [2]*program
		serve := func(i int) {
			lines[i] = natstest.StartProxy(t, s.URL())
			replicas[i] = serveProcess(t, lines[i].URL(), "declare")
		}
		serve(0)
		serve(1)
		callers := make([]*retryingCaller, 4)
		var stop atomic.Bool
		var wg sync.WaitGroup
		for i := range callers {
			c := &retryingCaller{nc: natstest.Connect(t, s.URL()), hive: fmt.Sprintf("h%d", i)}
			callers[i] = c
			wg.Go(func() {
				for n := 0; !stop.Load() && c.err == nil; n, _ = n+1, <-time.After(betweenRequests) {
					c.err = c.round(n)
				}
			})
		}
		for round := range 3 {
			var before int64
			for _, c := range callers {
				before += c.done.Load()
			}
			natstest.Eventually(t, startLimit, "callers are served", func() bool {
				var now int64
				for _, c := range callers {
					now += c.done.Load()
				}
				return now > before+10
			})
			writer := make(chan int, 1)
			var first sync.Once
			for i, line := range lines {
				line.OnClientBytes(func(b []byte) {
					if bytes.Contains(b, []byte("PUB $KV.muster_wanted.h")) {
						first.Do(func() { line.DropToClient(true); writer <- i })
					}
				})
			}
			i := <-writer
			replicas[i].signal(syscall.SIGKILL)
			if code := replicas[i].waitExit(startLimit); code != -1 {
				t.Errorf("round %d: exit code %d of a killed process", round, code)
			}
			lines[i].Cut()
			serve(i)
		}
		stop.Store(true)
		wg.Wait()
		kv := wantedBucket(t, nc)
		lost, stored := 0, 0
		for _, c := range callers {
			if c.err != nil {
				t.Errorf("hive %s: %v", c.hive, c.err)
				continue
			}
			lost += c.lost
			stored += c.stored
			c.check(t, kv)
		}
		t.Logf("%d answers lost, %d of them of changes that were stored", lost, stored)
		if lost == 0 {
			t.Error("no reply was lost, so the test proves nothing")
		}
	})
}

// retryingCaller changes an agent on its own hive, and retries the requests that get no reply.
type retryingCaller struct {
	nc     *nats.Conn
	hive   string
	stats  *requestStats // may be nil
	done   atomic.Int64
	err    error
	lost   int               // requests without a reply
	stored int               // of these, whose first attempt was stored
	state  int               // of the agent, in the list of states
	acked  map[uint64]string // revision to the state of the agent in it
}

// round sets the agent. If no reply arrives, it sets a third state and then retries the first
// request.
func (c *retryingCaller) round(n int) error {
	if c.acked == nil {
		c.acked = map[uint64]string{}
	}
	states := []string{"offline", "up", "paused"}
	one, other := (c.state+1)%3, (c.state+2)%3
	first, err := c.set(states[one], fmt.Sprintf("first%d", n), 500*time.Millisecond)
	c.done.Add(1)
	if err == nil && (c.stats == nil || first.failure == nil || !first.failure.Retryable) {
		c.state = one
		return c.recordChange(first, states[one])
	}
	c.lost++
	newer, err := c.setUntilFinal(states[other], fmt.Sprintf("newer%d", n))
	if err != nil {
		return err
	}
	if first, err = c.setUntilFinal(states[one], fmt.Sprintf("first%d", n)); err != nil {
		return err
	}
	if first.failure == nil && newer.failure == nil && first.decl.Revision == newer.decl.Revision {
		// A busy replica batched both requests into one revision, and both replies contain its
		// record.
		if string(newer.decl.Agents["a"].State) == states[one] {
			other = one
		}
		one = other
	}
	if err := errors.Join(c.recordChange(newer, states[other]), c.recordChange(first, states[one])); err != nil {
		return err
	}
	want := newer
	if first.decl.Revision > newer.decl.Revision {
		want, c.state = first, one
	} else {
		c.state = other
		c.stored++
	}
	view, err := c.requestUntilFinal("view."+c.hive, "", nil)
	if err != nil {
		return err
	}
	if view.decl.Revision != want.decl.Revision {
		return fmt.Errorf("lost answer: first at %d, newer at %d, viewed at %d", first.decl.Revision, newer.decl.Revision, view.decl.Revision)
	}
	return nil
}

// recordChange validates and records an acknowledged change.
func (c *retryingCaller) recordChange(a parsedReply, st string) error {
	if a.failure != nil || !a.decl.Changed || string(a.decl.Agents["a"].State) != st {
		return fmt.Errorf("set %s: %s", st, a.raw)
	}
	c.acked[a.decl.Revision] = st
	return nil
}

func (c *retryingCaller) set(st, id string, limit time.Duration) (parsedReply, error) {
	return c.stats.request(c.nc, limit, "muster.declare.set."+c.hive+".a", stateBody(st), "Muster-Request-Id", id)
}

func (c *retryingCaller) setUntilFinal(st, id string) (parsedReply, error) {
	return c.requestUntilFinal("set."+c.hive+".a", stateBody(st), []string{"Muster-Request-Id", id})
}

func (c *retryingCaller) requestUntilFinal(op, body string, headers []string) (a parsedReply, err error) {
	for end := time.Now().Add(c.stats.retryLimit()); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		if a, err = c.stats.request(c.nc, time.Second, "muster.declare."+op, body, headers...); err == nil && (a.failure == nil || !a.failure.Retryable) {
			return a, nil
		}
	}
	return a, fmt.Errorf("%s: still no answer: %w: %s", op, err, a.raw)
}

// check verifies that the stored history has every acknowledged change exactly once, and no other.
func (c *retryingCaller) check(t *testing.T, kv bucket) {
	t.Helper()
	history := kv.history(c.hive)
	kept := len(history) == 256 // the oldest are dropped then
	found := map[uint64]bool{}
	for _, e := range history {
		st, ok := c.acked[e.Revision()]
		if !ok {
			t.Errorf("hive %s: revision %d was stored and never acknowledged: %s", c.hive, e.Revision(), e.Value())
		}
		if want := fmt.Sprintf(`{"agents":{"a":{"state":%q}}}`, st); ok && string(e.Value()) != want {
			t.Errorf("hive %s: revision %d is %s, acknowledged was %s", c.hive, e.Revision(), e.Value(), st)
		}
		found[e.Revision()] = true
	}
	for rev := range c.acked {
		if !found[rev] && (!kept || rev > history[0].Revision()) {
			t.Errorf("hive %s: revision %d was acknowledged and is not stored", c.hive, rev)
		}
	}
	if len(c.acked) == 0 {
		t.Errorf("hive %s: nothing was acknowledged", c.hive)
	}
}
