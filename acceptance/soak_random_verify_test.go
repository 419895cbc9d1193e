package acceptance

import (
	"fmt"
	"time"

	"muster/runtime/natstest"
)

// This file ends a round of TestRandomFaults: it heals all faults and checks the invariants.

// healAll ends every fault and waits until Muster has recovered.
func (d *randomFaultTest) healAll() {
	d.t.Helper()
	for _, a := range d.actors {
		a.heal()
	}
	d.rounds++
	d.waitRecovered()
}

// waitRecovered waits until a write succeeds, and until every backend has been registered long
// enough to appear in lookups.
func (d *randomFaultTest) waitRecovered() {
	d.t.Helper()
	n := 0
	natstest.Eventually(d.t, recoveryLimit, "a write succeeds", func() bool {
		n++
		a, err := tryRequest(d.nc, callerTimeout, "muster.declare.set.calm.a", stateBody([]string{"up", "paused"}[n%2]))
		return d.failed() || err == nil && a.failure == nil
	})
	for _, t := range d.backends {
		natstest.Eventually(d.t, recoveryLimit, "backend "+t.name+" is registered", func() bool {
			since := t.registeredSince()
			return d.failed() || !since.IsZero() && time.Since(since) > backendPropagation
		})
	}
}

// verify suspends the workloads that write, and checks the stored records, their events, the hives
// and the rack against the requests and replies so far.
func (d *randomFaultTest) verify() {
	d.t.Helper()
	d.writeLock.Lock()
	defer d.writeLock.Unlock()
	for _, o := range d.operators {
		o.verify()
		what := fmt.Sprintf("each revision of hive %s must have exactly one event", o.hive)
		var missing, duplicated []uint64
		end := time.Now().Add(startLimit)
		for missing, duplicated = d.compareEvents(o.hive); len(missing) > 0 && time.Now().Before(end); missing, duplicated = d.compareEvents(o.hive) {
			<-time.After(100 * time.Millisecond)
		}
		if len(missing)+len(duplicated) > 0 {
			d.reportViolation("%s: missing %v, duplicated %v", what, missing, duplicated)
		}
	}
	for _, h := range d.hives {
		h.verify(d)
	}
	d.rack.verify()
}
