package machine

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/wire"
)

// expirySim simulates replicas that run a [Expirer] over leases that are never renewed, although
// they could be whenever a replica is up and the server accepts probes. Time passes only in
// advance.
type expirySim struct {
	failer
	now       time.Time
	rejects   rejectMode
	gap       time.Duration // length of the current outage
	replicas  []simReplica
	leases    []Item[*Lease]
	renewable []time.Duration // per lease: how long it has been renewable since it was stored
	probe     *wire.Revision  // the latest stored probe
	revision  uint64
}

type simReplica struct {
	Expirer
	latestProbe *LatestProbe
	up          bool
}

// rejectMode selects the writes that the server rejects.
type rejectMode int

const (
	rejectNone  rejectMode = iota
	rejectLarge            // probes and renewals, but not the smaller writes that end a lease
	rejectAll
	numRejectModes
)

const (
	keeperStep = 200 * time.Millisecond
	keeperTTL  = 2 * time.Second
)

func newExpirySim(t failer, replicas, leases int) *expirySim {
	k := &expirySim{failer: t, now: at(0), replicas: make([]simReplica, replicas)}
	for i := range k.replicas {
		k.start(i)
	}
	k.advance(maxProbeGap) // without a lease
	for i := range leases {
		l := leased(string(rune('A'+i)), k.now.Sub(start).Seconds(), (keeperTTL + time.Duration(i)*keeperStep).Seconds())
		k.leases, k.renewable = append(k.leases, l), append(k.renewable, 0)
	}
	return k
}

// start starts replica i and delivers the latest stored probe to it.
func (k *expirySim) start(i int) {
	k.replicas[i] = simReplica{Expirer: NewExpirer(k.now, 0), up: true}
	if k.probe != nil {
		k.deliverProbe(i)
	}
}

func (k *expirySim) deliverProbe(i int) {
	told, err := k.replicas[i].latestProbe.Observe(*k.probe, k.probe.Time)
	if err != nil {
		k.Fatalf("%v", err)
	}
	k.replicas[i].latestProbe = told
}

// advance moves the clock forward by d in steps, and runs every live replica at each step.
func (k *expirySim) advance(d time.Duration) {
	for end := k.now.Add(d); k.now.Before(end); {
		k.now = k.now.Add(keeperStep)
		up := slices.ContainsFunc(k.replicas, func(r simReplica) bool { return r.up })
		for i := range k.renewable {
			if up && k.rejects == rejectNone {
				k.renewable[i] += keeperStep
				if k.gap <= maxProbeGap { // An outage this short may go unnoticed.
					k.renewable[i] += k.gap
				}
			}
		}
		if k.gap += keeperStep; up && k.rejects == rejectNone {
			k.gap = 0
		}
		for i := range k.replicas {
			if k.replicas[i].up {
				k.runReplica(i)
			}
		}
	}
}

func (k *expirySim) runReplica(i int) {
	r := &k.replicas[i]
	next, chores := r.Reconcile(Leases{All: slices.Values(k.leases), Told: r.latestProbe, Resolves: i == 0, Now: k.now})
	r.Expirer = next
	for _, end := range chores.End {
		at := slices.IndexFunc(k.leases, func(l Item[*Lease]) bool { return l.Key == end.Key })
		if l := k.leases[at]; k.renewable[at] < l.Value.ttl {
			k.Fatalf("%s is ended after %v in which it could be renewed, of %v", l.Key, k.renewable[at], l.Value.ttl)
		}
		if k.rejects != rejectAll {
			k.leases, k.renewable = slices.Delete(slices.Clone(k.leases), at, at+1), slices.Delete(k.renewable, at, at+1)
		}
	}
	if !chores.Tell {
		return
	}
	probe := r.NextProbe(r.latestProbe, k.now, k.now)
	if k.rejects != rejectNone {
		r.Expirer = r.Wrote(probe, ProbeRefused)
		return
	}
	k.revision++
	k.probe = &wire.Revision{Key: wire.KeyOpen, Revision: k.revision, Value: probe.Value, Time: k.now}
	r.Expirer = r.Wrote(probe, ProbeStored)
	for i := range k.replicas {
		if k.replicas[i].up {
			k.deliverProbe(i)
		}
	}
}

// runEvents runs n events selected by choose. It then ends all faults and verifies that every lease
// eventually expires.
func (k *expirySim) runEvents(n int, choose choice) {
	for range n {
		switch e := choose(int(numRejectModes) + 2); {
		case e < int(numRejectModes):
			k.rejects = rejectMode(e)
		case e == int(numRejectModes): // Stop or restart a replica.
			if i := choose(len(k.replicas)); k.replicas[i].up {
				k.replicas[i].up = false
			} else {
				k.start(i)
			}
		}
		k.advance([]time.Duration{keeperStep, 3 * time.Second}[choose(2)])
	}
	k.rejects = rejectNone
	k.start(0)
	longest := time.Duration(0)
	for _, l := range k.leases {
		longest = max(longest, l.Value.ttl)
	}
	k.advance(2*longest + 2*maxProbeGap)
	if len(k.leases) > 0 {
		k.Fatalf("%s has not expired", k.leases[0].Key)
	}
}

// In every order in which replicas start and end and the server takes writes, only some or none: a lease is ended only by time in which it
// could have been renewed, and it is ended.
func TestKeeper_InEveryOrder(t *testing.T) {
	t.Parallel()
	n := forEachPath(func(choose choice) { newExpirySim(t, 2, 2).runEvents(3, choose) })
	t.Logf("%d orders", n)
}

func TestKeeper_FiftyInAnyOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		newExpirySim(t, rapid.IntRange(1, 50).Draw(t, "replicas"), 50).runEvents(rapid.IntRange(1, 30).Draw(t, "events"), randomChoice(t))
	})
}
