//go:build faults

package acceptance

import (
	"fmt"
	"time"

	"muster/runtime/natstest"
)

// calm has all be well again, and waits until the product works.
func (d *disorder) calm() {
	d.t.Helper()
	for _, a := range d.cast {
		a.heal()
	}
	d.calms++
	d.settle()
}

// settle waits until changes and lookups work, and backends are there.
func (d *disorder) settle() {
	d.t.Helper()
	n := 0
	natstest.Eventually(d.t, wholeLimit, "declarations work", func() bool {
		n++
		a, err := try(d.nc, patience, "muster.declare.set.calm.a", state([]string{"up", "paused"}[n%2]))
		return d.failed() || err == nil && a.failure == nil
	})
	for _, t := range d.tenants {
		natstest.Eventually(d.t, wholeLimit, "backend "+t.name+" is there", func() bool {
			since := t.registeredSince()
			return d.failed() || !since.IsZero() && time.Since(since) > tenantNews
		})
	}
}

// judge holds all that is there against what was asked and answered. Nobody changes anything meanwhile.
func (d *disorder) judge() {
	d.t.Helper()
	d.quiet.Lock()
	defer d.quiet.Unlock()
	for _, o := range d.operators {
		o.judge()
		what := fmt.Sprintf("each revision of hive %s is an event", o.hive)
		var missing, twice []uint64
		end := time.Now().Add(startLimit)
		for missing, twice = d.eventful(o.hive); len(missing) > 0 && time.Now().Before(end); missing, twice = d.eventful(o.hive) {
			<-time.After(100 * time.Millisecond)
		}
		if len(missing)+len(twice) > 0 {
			d.wrong("%s: missing %v, there more than once %v", what, missing, twice)
		}
	}
	for _, h := range d.hives {
		h.judge(d)
	}
	d.rack.judge()
}
