package machine

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// expirySim simulates replicas that run an [Expirer] over leases that are never renewed, although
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
	sim := &expirySim{failer: t, now: at(0), replicas: make([]simReplica, replicas)}
	for i := range sim.replicas {
		sim.start(i)
	}
	sim.advance(maxProbeGap) // without a lease
	for i := range leases {
		l := leased(string(rune('A'+i)), sim.now.Sub(start).Seconds(), (keeperTTL + time.Duration(i)*keeperStep).Seconds())
		sim.leases, sim.renewable = append(sim.leases, l), append(sim.renewable, 0)
	}
	return sim
}

// start starts replica i and delivers the latest stored probe to it.
func (sim *expirySim) start(i int) {
	sim.replicas[i] = simReplica{Expirer: NewExpirer(sim.now, 0), up: true}
	if sim.probe != nil {
		sim.deliverProbe(i)
	}
}

func (sim *expirySim) deliverProbe(i int) {
	latest, err := sim.replicas[i].latestProbe.Observe(*sim.probe, sim.probe.Time)
	if err != nil {
		sim.Fatalf("%v", err)
	}
	sim.replicas[i].latestProbe = latest
}

// advance moves the clock forward by d in steps, and runs every live replica at each step.
func (sim *expirySim) advance(d time.Duration) {
	for end := sim.now.Add(d); sim.now.Before(end); {
		sim.now = sim.now.Add(keeperStep)
		up := slices.ContainsFunc(sim.replicas, func(r simReplica) bool { return r.up })
		for i := range sim.renewable {
			if up && sim.rejects == rejectNone {
				sim.renewable[i] += keeperStep
				if sim.gap <= maxProbeGap { // An outage this short may go unnoticed.
					sim.renewable[i] += sim.gap
				}
			}
		}
		if sim.gap += keeperStep; up && sim.rejects == rejectNone {
			sim.gap = 0
		}
		for i := range sim.replicas {
			if sim.replicas[i].up {
				sim.runReplica(i)
			}
		}
	}
}

func (sim *expirySim) runReplica(i int) {
	r := &sim.replicas[i]
	next, actions := r.Reconcile(Leases{All: slices.Values(sim.leases), Told: r.latestProbe, Resolves: i == 0, Now: sim.now})
	r.Expirer = next
	for _, end := range actions.End {
		at := slices.IndexFunc(sim.leases, func(l Item[*Lease]) bool { return l.Key == end.Key })
		if l := sim.leases[at]; sim.renewable[at] < l.Value.ttl {
			sim.Fatalf("%s was ended after %v of renewable time, with a TTL of %v", l.Key, sim.renewable[at], l.Value.ttl)
		}
		if sim.rejects != rejectAll {
			sim.leases, sim.renewable = slices.Delete(slices.Clone(sim.leases), at, at+1), slices.Delete(sim.renewable, at, at+1)
		}
	}
	if !actions.Tell {
		return
	}
	probe := r.NextProbe(r.latestProbe, sim.now, sim.now)
	if sim.rejects != rejectNone {
		r.Expirer = r.Wrote(probe, ProbeRefused)
		return
	}
	sim.revision++
	sim.probe = &wire.Revision{Key: wire.KeyOpen, Revision: sim.revision, Value: probe.Value, Time: sim.now}
	r.Expirer = r.Wrote(probe, ProbeStored)
	for i := range sim.replicas {
		if sim.replicas[i].up {
			sim.deliverProbe(i)
		}
	}
}

// runEvents runs n events selected by choose. It then ends all faults and verifies that every lease
// eventually expires.
func (sim *expirySim) runEvents(n int, choose choice) {
	for range n {
		switch e := choose(int(numRejectModes) + 2); {
		case e < int(numRejectModes):
			sim.rejects = rejectMode(e)
		case e == int(numRejectModes): // Stop or restart a replica.
			if i := choose(len(sim.replicas)); sim.replicas[i].up {
				sim.replicas[i].up = false
			} else {
				sim.start(i)
			}
		}
		sim.advance([]time.Duration{keeperStep, 3 * time.Second}[choose(2)])
	}
	sim.rejects = rejectNone
	sim.start(0)
	longest := time.Duration(0)
	for _, l := range sim.leases {
		longest = max(longest, l.Value.ttl)
	}
	sim.advance(2*longest + 2*maxProbeGap)
	if len(sim.leases) > 0 {
		sim.Fatalf("%s has not expired", sim.leases[0].Key)
	}
}

// Replicas start and stop, and the server accepts all, some or no writes, in every order. Only time
// in which a lease could be renewed counts towards its expiry, and every lease eventually ends.
func TestExpirer_InEveryOrder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := forEachPath(func(choose choice) { newExpirySim(t, 2, 2).runEvents(3, choose) })
	t.Logf("%d orders", n)
}

func TestExpirer_FiftyInAnyOrder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	property.Check(t, func(t *rapid.T) {
		newExpirySim(t, rapid.IntRange(1, 50).Draw(t, "replicas"), 50).runEvents(rapid.IntRange(1, 30).Draw(t, "events"), randomChoice(t))
	})
}
