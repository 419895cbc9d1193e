package runtime_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"muster/runtime"
	"muster/runtime/natstest"
)

var electionBucket = runtime.BucketSpec{Name: "muster_test_election", Leases: true, Description: "the election's tests"}

// leaderHistory records which candidate was the leader at which times.
type leaderHistory struct {
	mu   sync.Mutex
	held map[string][]time.Time // by candidate: the times at which held() returned true
	once bool                   // a candidate that loses leadership does not campaign again
}

// A candidate campaigns for leadership until the test ends or leave is called.
type candidate struct {
	name  string
	log   *runtime.Bucket
	leave func()
}

func (c *leaderHistory) campaign(t *testing.T, name string, log *runtime.Bucket) *candidate {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		runtime.Election{Log: log, Key: "leader", Name: name, Say: slog.New(slog.DiscardHandler)}.Hold(ctx, func(ctx context.Context, held func() bool) {
			if c.once {
				defer cancel()
			}
			for ctx.Err() == nil {
				now := time.Now() // read before held(), as a caller that acts on the result would
				if held() {
					c.mu.Lock()
					c.held[name] = append(c.held[name], now)
					c.mu.Unlock()
				}
				select {
				case <-ctx.Done():
				case <-time.After(5 * time.Millisecond):
				}
			}
		})
	}()
	leave := func() {
		cancel()
		<-ended
	}
	t.Cleanup(leave)
	return &candidate{name, log, leave}
}

// span returns the first and last time, not before since, at which name was the leader.
func (c *leaderHistory) span(name string, since time.Time) (first, last time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, at := range c.held[name] {
		if at.Before(since) {
			continue
		}
		if first.IsZero() {
			first = at
		}
		last = at
	}
	return first, last
}

// awaitLeader waits until name is the leader and returns the first time at which it was.
func (c *leaderHistory) awaitLeader(t *testing.T, name string, since time.Time, within time.Duration) time.Time {
	t.Helper()
	natstest.Eventually(t, within, name+" is the leader", func() bool {
		first, _ := c.span(name, since)
		return !first.IsZero()
	})
	first, _ := c.span(name, since)
	return first
}

// wantSuccession checks that after became the leader at least pause later than before last was.
func (c *leaderHistory) wantSuccession(t *testing.T, before, after string, pause time.Duration) {
	t.Helper()
	_, last := c.span(before, time.Time{})
	first, _ := c.span(after, time.Time{})
	if gap := first.Sub(last); gap < pause {
		t.Errorf("%s stopped leading %v before %s started, want at least %v", before, gap, after, pause)
	}
}

func newLeaderHistory() *leaderHistory { return &leaderHistory{held: map[string][]time.Time{}} }

// twoProxiedBuses simulates two processes, each behind its own proxy.
func twoProxiedBuses(t *testing.T, url string, copies int) (a, b *proxiedBus, logA, logB *runtime.Bucket) {
	a, b = newProxiedBus(t, url, copies), newProxiedBus(t, url, copies)
	return a, b, bucketOf(t, a.bus, electionBucket), bucketOf(t, b.bus, electionBucket)
}

func TestElection_HandsOverImmediately(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		_, _, logA, logB := twoProxiedBuses(t, natstest.Start(t).URL(), 1)
		c, began := newLeaderHistory(), time.Now()
		a := c.campaign(t, "a", logA)
		c.awaitLeader(t, "a", began, limit)
		c.campaign(t, "b", logB)
		natstest.Eventually(t, limit, "the leader has renewed its key", func() bool {
			_, last := c.span("a", began)
			return last.Sub(began) > 5*time.Second
		})
		if first, _ := c.span("b", began); !first.IsZero() {
			t.Error("there are two leaders")
		}
		left := time.Now()
		a.leave()
		took := c.awaitLeader(t, "b", began, limit).Sub(left)
		c.wantSuccession(t, "a", "b", 0)
		if took > 2*time.Second {
			t.Errorf("taken over after %v", took)
		}
	})
}

// A leader that is cut off steps down before its successor starts.
func TestElection_IsolatedLeaderStepsDownFirst(t *testing.T) {
	for name, fault := range map[string]func(*natstest.Proxy, bool){
		"blackhole":       (*natstest.Proxy).Blackhole,
		"replies dropped": (*natstest.Proxy).DropToClient,
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				busA, _, logA, logB := twoProxiedBuses(t, natstest.Start(t).URL(), 1)
				c, began := newLeaderHistory(), time.Now()
				c.campaign(t, "a", logA)
				c.awaitLeader(t, "a", began, limit)
				c.campaign(t, "b", logB)
				cut := time.Now()
				fault(busA.proxy, true)
				took := c.awaitLeader(t, "b", began, limit).Sub(cut)
				t.Logf("taken over after %v", took)
				if name == "blackhole" && took > 9*time.Second { // if only replies are dropped, renewals may continue for a while
					t.Errorf("taken over after %v", took)
				}
				c.wantSuccession(t, "a", "b", time.Second)
				fault(busA.proxy, false)
				mark := time.Now()
				natstest.Eventually(t, limit, "b remains the leader", func() bool { _, last := c.span("b", mark); return last.Sub(mark) > 2*time.Second })
				if first, _ := c.span("a", mark); !first.IsZero() {
					t.Error("the old leader has resumed")
				}
			})
		})
	}
}

// A leader whose renewals are stored but not acknowledged steps down. Once replies arrive again, it
// takes over without waiting for its own key to expire.
func TestElection_LeaderResumesAfterLostAcks(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		c, began := newLeaderHistory(), time.Now()
		c.campaign(t, "a", bucketOf(t, l.bus, electionBucket))
		c.awaitLeader(t, "a", began, limit)
		l.proxy.DropToClient(true)
		natstest.Eventually(t, limit, "the leader steps down", func() bool {
			_, last := c.span("a", began)
			return time.Since(last) > 200*time.Millisecond
		})
		l.proxy.DropToClient(false)
		healed := time.Now()
		if took := c.awaitLeader(t, "a", healed, limit).Sub(healed); took > 3*time.Second {
			t.Errorf("leadership resumed after %v", took)
		}
	})
}

// After an operator removes the key or its bucket, the successor waits until the old leader has noticed.
func TestElection_RemovedKeyCausesNoOverlap(t *testing.T) {
	for name, remove := range map[string]func(t *testing.T, l *proxiedBus){
		"deleted": func(t *testing.T, l *proxiedBus) {
			must(t, keyValue(t, l.operator, electionBucket.Name).Delete(within(t), "leader"))
		},
		"purged": func(t *testing.T, l *proxiedBus) {
			must(t, keyValue(t, l.operator, electionBucket.Name).Purge(within(t), "leader"))
		},
		"with its bucket": func(t *testing.T, l *proxiedBus) {
			must(t, jetStream(t, l.operator).DeleteStream(within(t), "KV_"+electionBucket.Name))
		},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				busA, _, logA, logB := twoProxiedBuses(t, natstest.Start(t).URL(), 1)
				c, began := newLeaderHistory(), time.Now()
				c.once = true // otherwise a may be the first to find the key absent
				c.campaign(t, "a", logA)
				c.awaitLeader(t, "a", began, limit)
				remove(t, busA)
				removed := time.Now()
				c.campaign(t, "b", logB)
				if took := c.awaitLeader(t, "b", removed, limit).Sub(removed); took > 9*time.Second {
					t.Errorf("taken over after %v", took)
				}
				c.wantSuccession(t, "a", "b", 0)
			})
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// After a server restart there is a leader again. If the leader changes, the two do not overlap.
func TestElection_SurvivesAServerRestart(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		_, _, logA, logB := twoProxiedBuses(t, n.URL(), 1)
		c, began := newLeaderHistory(), time.Now()
		c.campaign(t, "a", logA)
		c.awaitLeader(t, "a", began, limit)
		c.campaign(t, "b", logB)
		n.Restart()
		mark := time.Now()
		natstest.Eventually(t, limit, "there is a leader again", func() bool {
			_, a := c.span("a", mark)
			_, b := c.span("b", mark)
			return a.Sub(mark) > 3*time.Second || b.Sub(mark) > 3*time.Second
		})
		if first, _ := c.span("b", mark); !first.IsZero() {
			c.wantSuccession(t, "a", "b", time.Second)
		}
	})
}
