package holder

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	_ "muster/internal/fixedseed"
)

// world is some replicas and what is on its way between them. Nothing takes longer than a step.
type world struct {
	now      time.Duration
	replicas []*one
	made     int
	lose     func() bool
}

type one struct {
	Replica
	do     Do
	asleep time.Duration // so far; its clock stands still
	frozen bool
	cut    bool // it hears and says nothing
	inbox  []Sign
}

const step = 50 * time.Millisecond

func (w *world) start() {
	w.made++
	// Their ids are in no order of time.
	id := fmt.Sprintf("%c%d", 'a'+(w.made*7)%13, w.made)
	w.replicas = append(w.replicas, &one{Replica: New(id, w.now)})
}

func (w *world) say(from *one, s Sign) {
	for _, r := range w.replicas {
		if r != from && !from.cut && !r.cut && !w.lose() {
			r.inbox = append(r.inbox, s)
		}
	}
}

func (w *world) step() {
	w.now += step
	for _, r := range w.replicas {
		if r.frozen {
			r.asleep += step
			continue
		}
		now := w.now - r.asleep
		for _, s := range r.inbox {
			r.Replica = r.Hear(s, now)
		}
		r.inbox = nil
		r.Replica, r.do = r.Look(now)
		if r.do.Say != nil {
			w.say(r, *r.do.Say)
		}
	}
}

func (w *world) run(d time.Duration) {
	for range d / step {
		w.step()
	}
}

// stop ends one as a process that stops does, or one that is killed.
func (w *world) stop(i int, bye bool) {
	r := w.replicas[i]
	w.replicas = slices.Delete(w.replicas, i, i+1)
	if bye && !r.frozen {
		w.say(r, r.Bye())
	}
}

// settled says what is wrong a while after nothing happens any more.
func (w *world) settled() string {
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
	case len(w.replicas) > 1 && holders != 1, holders > 1: // one that is alone may have followed one that fell silent
		return fmt.Sprintf("%d replicas, %d holders", len(w.replicas), holders)
	case len(w.replicas) > 0 && helpers == 0:
		return "nobody takes triggers"
	case holders == 1 && helpers != 1:
		return fmt.Sprintf("%d take triggers beside the holder", helpers-1)
	}
	return ""
}

const settles = thereFor + 2*othersSay

func TestHolder_Alone(t *testing.T) {
	w := &world{lose: func() bool { return false }}
	w.start()
	w.run(time.Minute)
	if r := w.replicas[0]; r.do.Shares != 0 || !r.do.Helps {
		t.Errorf("one that is alone: %+v", r.do)
	}
}

// A holder that stops is followed at once, one that is killed within two seconds, and then by one that takes more.
func TestHolder_IsFollowed(t *testing.T) {
	for _, c := range []struct {
		bye    bool
		within time.Duration
		shares int
	}{{true, 3 * step, shares}, {false, heldFor + 6*step, ghostShares}} {
		w := &world{lose: func() bool { return false }}
		for range 3 {
			w.start()
		}
		w.run(settles)
		w.stop(slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 }), c.bye)
		w.run(c.within)
		i := slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 })
		if i < 0 || w.replicas[i].do.Shares != c.shares {
			t.Fatalf("after a holder has gone (a word was said: %t): %d, %s", c.bye, i, w.settled())
		}
		w.run(ghostFor)
		if got := w.replicas[i].do.Shares; got != shares {
			t.Errorf("what the last one had at the server is gone, and its follower has %d shares", got)
		}
	}
}

// What comes to a holder that stands still is lost: the only other one takes most of it.
func TestHolder_StandsStill(t *testing.T) {
	w := &world{lose: func() bool { return false }}
	w.start()
	w.start()
	w.run(settles)
	i := slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 })
	w.replicas[i].frozen = true
	w.run(heldFor + 6*step)
	if got := w.replicas[1-i].do.Shares; got != ghostShares {
		t.Fatalf("the other one has %d shares", got)
	}
	w.run(time.Minute)
	w.replicas[i].frozen = false
	w.run(settles)
	if wrong := w.settled(); wrong != "" || w.replicas[i].do.Shares > 0 {
		t.Errorf("awake: %s %+v", wrong, w.replicas[i].do)
	}
	if got := w.replicas[1-i].do.Shares; got != shares {
		t.Errorf("nobody is silent any more, and the holder has %d shares", got)
	}
}

func TestHolder_TakesMoreInACrowd(t *testing.T) {
	w := &world{lose: func() bool { return false }}
	for _, want := range []int{0, shares, shares, crowdShares, crowdShares} {
		w.start()
		w.run(settles)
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
	w := &world{lose: func() bool { return false }}
	w.start()
	w.start()
	w.run(settles)
	i := slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 })
	h := w.replicas[i]
	h.Replica = h.Busy(w.now)
	w.run(busyFor - 2*step)
	for _, r := range w.replicas {
		if r.do.Shares != 0 || !r.do.Helps {
			t.Errorf("while the holder has too much to do: %+v", r.do)
		}
	}
	w.run(time.Second)
	if h.do.Shares == 0 || w.settled() != "" {
		t.Errorf("afterwards: %+v %s", h.do, w.settled())
	}
}

// Whatever happened: a while later two or more replicas have one holder, which takes all triggers, and one that is alone takes them too.
func TestHolder_ThereIsOne(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		losses := true
		w := &world{lose: func() bool { return losses && rapid.IntRange(0, 9).Draw(t, "lost") == 0 }}
		w.start()
		for range rapid.IntRange(1, 12).Draw(t, "events") {
			var r *one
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
				r.cut = !r.cut
				if !r.cut {
					r.Replica = r.Linked(w.now - r.asleep)
				}
			case what == "busy":
				r.Replica = r.Busy(w.now - r.asleep)
			}
			w.run(time.Duration(rapid.IntRange(1, 100).Draw(t, "steps")) * step)
		}
		losses = false
		for _, r := range w.replicas {
			r.frozen = false
			if r.cut {
				r.cut, r.Replica = false, r.Linked(w.now-r.asleep)
			}
		}
		w.run(busyFor + settles)
		if wrong := w.settled(); wrong != "" {
			t.Fatal(wrong)
		}
		holder := slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 })
		for range ghostFor / step { // and it stays
			w.step()
			if now := slices.IndexFunc(w.replicas, func(r *one) bool { return r.do.Shares > 0 }); now != holder {
				t.Fatalf("a holder that is heard was replaced: %d after %d", now, holder)
			}
		}
	})
}

// Only the replica with the lowest id claims a vacant role. If all of them did, each would add
// hundreds of subscriptions and remove them again a moment later.
func TestHolder_OnlyTheLowestIDClaims(t *testing.T) {
	w := &world{lose: func() bool { return false }}
	for range 5 {
		w.start()
	}
	for _, bye := range []bool{true, false, true, false} {
		lowest := slices.MinFunc(w.replicas, func(a, b *one) int { return strings.Compare(a.id, b.id) })
		for range settles / step {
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
