package holder

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
)

// simulation runs several replicas in fixed time steps. A heartbeat arrives within one step.
type simulation struct {
	now      time.Duration
	replicas []*simReplica
	started  int
	lose     func() bool // reports whether to drop a heartbeat
}

type simReplica struct {
	Replica
	do          Actions
	frozenFor   time.Duration // total time frozen, during which its clock is paused
	frozen      bool
	partitioned bool // neither sends nor receives heartbeats
	inbox       []Heartbeat
}

const step = 50 * time.Millisecond

func (w *simulation) start() {
	w.started++
	// Choose ids that do not sort in start order.
	id := fmt.Sprintf("%c%d", 'a'+(w.started*7)%13, w.started)
	w.replicas = append(w.replicas, &simReplica{Replica: New(id, w.now)})
}

func (w *simulation) broadcast(from *simReplica, s Heartbeat) {
	for _, r := range w.replicas {
		if r != from && !from.partitioned && !r.partitioned && !w.lose() {
			r.inbox = append(r.inbox, s)
		}
	}
}

func (w *simulation) step() {
	w.now += step
	for _, r := range w.replicas {
		if r.frozen {
			r.frozenFor += step
			continue
		}
		now := w.now - r.frozenFor
		for _, s := range r.inbox {
			r.Replica = r.Receive(s, now)
		}
		r.inbox = nil
		r.Replica, r.do = r.Tick(now)
		if r.do.Say != nil {
			w.broadcast(r, *r.do.Say)
		}
	}
}

func (w *simulation) run(d time.Duration) {
	for range d / step {
		w.step()
	}
}

// stop removes replica i. bye selects a graceful shutdown instead of a crash.
func (w *simulation) stop(i int, bye bool) {
	r := w.replicas[i]
	w.replicas = slices.Delete(w.replicas, i, i+1)
	if bye && !r.frozen {
		w.broadcast(r, r.FinalHeartbeat())
	}
}

// checkConverged returns a description of the problem if the election has not converged, and ""
// otherwise.
func (w *simulation) checkConverged() string {
	holders, helpers := 0, 0
	for _, r := range w.replicas {
		if r.do.Shares > 0 {
			holders++
		}
		if r.do.Helps {
			helpers++
		}
	}
	switch {
	case len(w.replicas) > 1 && holders != 1, holders > 1: // a lone replica may be the successor of a lost holder
		return fmt.Sprintf("%d replicas, %d holders", len(w.replicas), holders)
	case len(w.replicas) > 0 && helpers == 0:
		return "no replica consumes triggers"
	case holders == 1 && helpers != 1:
		return fmt.Sprintf("%d replicas besides the holder consume triggers", helpers-1)
	}
	return ""
}

const convergeTime = peerTimeout + 2*peerInterval

func TestHolder_Alone(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	w.start()
	w.run(time.Minute)
	if r := w.replicas[0]; r.do.Shares != 0 || !r.do.Helps {
		t.Errorf("a lone replica: %+v", r.do)
	}
}

// A holder that shuts down is replaced immediately. One that is killed is replaced within two
// seconds, by a successor with more shares.
func TestHolder_Failover(t *testing.T) {
	for _, c := range []struct {
		bye    bool
		within time.Duration
		shares int
	}{{true, 3 * step, baseShares}, {false, holderTimeout + 6*step, takeoverShares}} {
		w := &simulation{lose: func() bool { return false }}
		for range 3 {
			w.start()
		}
		w.run(convergeTime)
		w.stop(slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 }), c.bye)
		w.run(c.within)
		i := slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 })
		if i < 0 || w.replicas[i].do.Shares != c.shares {
			t.Fatalf("after the holder exited (graceful: %t): %d, %s", c.bye, i, w.checkConverged())
		}
		w.run(orphanTimeout)
		if got := w.replicas[i].do.Shares; got != baseShares {
			t.Errorf("the lost holder's subscriptions have expired, and its successor has %d shares", got)
		}
	}
}

// Requests that are routed to a stalled holder are lost, so the only other replica must draw most
// of them away.
func TestHolder_StalledHolderIsReplaced(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	w.start()
	w.start()
	w.run(convergeTime)
	i := slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 })
	w.replicas[i].frozen = true
	w.run(holderTimeout + 6*step)
	if got := w.replicas[1-i].do.Shares; got != takeoverShares {
		t.Fatalf("the other replica has %d shares", got)
	}
	w.run(time.Minute)
	w.replicas[i].frozen = false
	w.run(convergeTime)
	if wrong := w.checkConverged(); wrong != "" || w.replicas[i].do.Shares > 0 {
		t.Errorf("awake: %s %+v", wrong, w.replicas[i].do)
	}
	if got := w.replicas[1-i].do.Shares; got != baseShares {
		t.Errorf("all replicas have resumed, and the holder has %d shares", got)
	}
}

func TestHolder_MoreSharesInALargeGroup(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	for _, want := range []int{0, baseShares, baseShares, largeGroupShares, largeGroupShares} {
		w.start()
		w.run(convergeTime)
		all := 0
		for _, r := range w.replicas {
			all += r.do.Shares
		}
		if all != want {
			t.Errorf("%d replicas have %d shares, want %d", len(w.replicas), all, want)
		}
	}
}

func TestHolder_Busy(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	w.start()
	w.start()
	w.run(convergeTime)
	i := slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 })
	h := w.replicas[i]
	h.Replica = h.Busy(w.now)
	w.run(overloadCooldown - 2*step)
	for _, r := range w.replicas {
		if r.do.Shares != 0 || !r.do.Helps {
			t.Errorf("while the holder is overloaded: %+v", r.do)
		}
	}
	w.run(time.Second)
	if h.do.Shares == 0 || w.checkConverged() != "" {
		t.Errorf("afterwards: %+v %s", h.do, w.checkConverged())
	}
}

// After any sequence of faults, two or more replicas converge on one holder, which consumes all
// triggers. A lone replica consumes them too.
func TestHolder_ConvergesOnOneHolder(t *testing.T) {
	tier.Slow(t)
	property.Check(t, func(t *rapid.T) {
		losses := true
		w := &simulation{lose: func() bool { return losses && rapid.IntRange(0, 9).Draw(t, "lost") == 0 }}
		w.start()
		for range rapid.IntRange(1, 12).Draw(t, "events") {
			var r *simReplica
			i := 0
			if n := len(w.replicas); n > 0 {
				i = rapid.IntRange(0, n-1).Draw(t, "who")
				r = w.replicas[i]
			}
			switch what := rapid.SampledFrom([]string{"start", "start", "stop", "kill", "freeze", "cut", "busy"}).Draw(t, "what"); {
			case what == "start" && len(w.replicas) < 6:
				w.start()
			case r == nil:
			case what == "stop", what == "kill":
				w.stop(i, what == "stop")
			case what == "freeze":
				r.frozen = !r.frozen
			case what == "cut":
				r.partitioned = !r.partitioned
				if !r.partitioned {
					r.Replica = r.Reconnected(w.now - r.frozenFor)
				}
			case what == "busy":
				r.Replica = r.Busy(w.now - r.frozenFor)
			}
			w.run(time.Duration(rapid.IntRange(1, 100).Draw(t, "steps")) * step)
		}
		losses = false
		for _, r := range w.replicas {
			r.frozen = false
			if r.partitioned {
				r.partitioned, r.Replica = false, r.Reconnected(w.now-r.frozenFor)
			}
		}
		w.run(overloadCooldown + convergeTime)
		if wrong := w.checkConverged(); wrong != "" {
			t.Fatal(wrong)
		}
		holder := slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 })
		for range orphanTimeout / step { // the result is stable
			w.step()
			if now := slices.IndexFunc(w.replicas, func(r *simReplica) bool { return r.do.Shares > 0 }); now != holder {
				t.Fatalf("a live holder was replaced: %d after %d", now, holder)
			}
		}
	})
}

// Only the replica with the lowest id claims a vacant role. If all of them did, each would add
// hundreds of subscriptions and remove them again a moment later.
func TestHolder_OnlyTheLowestIDClaims(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	for range 5 {
		w.start()
	}
	for _, bye := range []bool{true, false, true, false} {
		lowest := slices.MinFunc(w.replicas, func(a, b *simReplica) int { return strings.Compare(a.id, b.id) })
		for range convergeTime / step {
			w.step()
			for _, r := range w.replicas {
				if r != lowest && r.holds {
					t.Fatalf("at %v, %s claims the role although %s is alive", w.now, r.id, lowest.id)
				}
			}
		}
		if !lowest.holds {
			t.Fatalf("at %v, %s has not claimed the role", w.now, lowest.id)
		}
		w.stop(slices.Index(w.replicas, lowest), bye)
	}
}
