package machine

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/wire"
)

// keepers are replicas that keep leases, each of which could be renewed whenever the server takes words. Nothing in it moves by itself.
type keepers struct {
	failer
	now      time.Time
	refuses  refusal
	gap      time.Duration // in which none could be, until now
	replicas []keeper
	leases   []Item[*Lease]
	open     []time.Duration // for how long each could be renewed since it was stored
	word     *wire.Revision
	revision uint64
}

type keeper struct {
	Keeper
	told *Told
	up   bool
}

// refusal is what the server does not take.
type refusal int

const (
	none  refusal = iota
	large         // words and renewals; ends are smaller
	all
	refusals
)

const (
	keeperStep = 200 * time.Millisecond
	keeperTTL  = 2 * time.Second
)

func newKeepers(t failer, replicas, leases int) *keepers {
	k := &keepers{failer: t, now: at(0), replicas: make([]keeper, replicas)}
	for i := range k.replicas {
		k.start(i)
	}
	k.pass(openLate) // without a lease
	for i := range leases {
		l := leased(string(rune('A'+i)), k.now.Sub(start).Seconds(), (keeperTTL + time.Duration(i)*keeperStep).Seconds())
		k.leases, k.open = append(k.leases, l), append(k.open, 0)
	}
	return k
}

// start has a replica start, which knows what is stored.
func (k *keepers) start(i int) {
	k.replicas[i] = keeper{Keeper: NewKeeper(k.now, 0), up: true}
	if k.word != nil {
		k.hear(i)
	}
}

func (k *keepers) hear(i int) {
	told, err := k.replicas[i].told.Hear(*k.word, k.word.Time)
	if err != nil {
		k.Fatalf("%v", err)
	}
	k.replicas[i].told = told
}

// pass lets time go by, in which each replica does what is due.
func (k *keepers) pass(d time.Duration) {
	for end := k.now.Add(d); k.now.Before(end); {
		k.now = k.now.Add(keeperStep)
		up := slices.ContainsFunc(k.replicas, func(r keeper) bool { return r.up })
		for i := range k.open {
			if up && k.refuses == none {
				k.open[i] += keeperStep
				if k.gap <= openLate { // nobody need have noticed
					k.open[i] += k.gap
				}
			}
		}
		if k.gap += keeperStep; up && k.refuses == none {
			k.gap = 0
		}
		for i := range k.replicas {
			if k.replicas[i].up {
				k.look(i)
			}
		}
	}
}

func (k *keepers) look(i int) {
	r := &k.replicas[i]
	next, do := r.Look(Leases{All: slices.Values(k.leases), Told: r.told, Resolves: i == 0, Now: k.now})
	r.Keeper = next
	for _, end := range do.End {
		at := slices.IndexFunc(k.leases, func(l Item[*Lease]) bool { return l.Key == end.Key })
		if l := k.leases[at]; k.open[at] < l.Value.ttl {
			k.Fatalf("%s is ended after %v in which it could be renewed, of %v", l.Key, k.open[at], l.Value.ttl)
		}
		if k.refuses != all {
			k.leases, k.open = slices.Delete(slices.Clone(k.leases), at, at+1), slices.Delete(k.open, at, at+1)
		}
	}
	if !do.Tell {
		return
	}
	word := r.Word(r.told, k.now, k.now)
	if k.refuses != none {
		r.Keeper = r.Wrote(word, Refused)
		return
	}
	k.revision++
	k.word = &wire.Revision{Key: wire.KeyOpen, Revision: k.revision, Value: word.Value, Time: k.now}
	r.Keeper = r.Wrote(word, Taken)
	for i := range k.replicas {
		if k.replicas[i].up {
			k.hear(i)
		}
	}
}

// happen lets so many things happen, one after another, and then all be well: a lease that nobody renews is over some time.
func (k *keepers) happen(n int, choose choice) {
	for range n {
		switch e := choose(int(refusals) + 2); {
		case e < int(refusals):
			k.refuses = refusal(e)
		case e == int(refusals): // a replica ends, or starts anew
			if i := choose(len(k.replicas)); k.replicas[i].up {
				k.replicas[i].up = false
			} else {
				k.start(i)
			}
		}
		k.pass([]time.Duration{keeperStep, 3 * time.Second}[choose(2)])
	}
	k.refuses = none
	k.start(0)
	longest := time.Duration(0)
	for _, l := range k.leases {
		longest = max(longest, l.Value.ttl)
	}
	k.pass(2*longest + 2*openLate)
	if len(k.leases) > 0 {
		k.Fatalf("%s is not over", k.leases[0].Key)
	}
}

// In every order in which replicas start and end and the server takes writes, only some or none: a lease is ended only by time in which it
// could have been renewed, and it is ended.
func TestKeeper_InEveryOrder(t *testing.T) {
	t.Parallel()
	n := every(func(choose choice) { newKeepers(t, 2, 2).happen(3, choose) })
	t.Logf("%d orders", n)
}

func TestKeeper_FiftyInAnyOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		newKeepers(t, rapid.IntRange(1, 50).Draw(t, "replicas"), 50).happen(rapid.IntRange(1, 30).Draw(t, "events"), drawn(t))
	})
}
