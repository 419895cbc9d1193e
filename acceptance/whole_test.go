//go:build faults

package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"muster/runtime/natstest"
)

// TestWhole runs every kind of caller against three servers and two replicas, and injects each fault at least
// once. It then checks that nothing acknowledged is missing, that nothing was applied twice, and that
// the replies are linearizable. SOAK=1h repeats the faults for an hour, in random order.
func TestWhole(t *testing.T) {
	soak := soaks(t)
	w := startWhole(t)
	if soak > 0 {
		w.throughput()
	}
	for name, work := range map[string]func() error{
		"declare": w.declares, "leases": w.leases, "keeper": w.keepsLease, "rack a": w.racks("a"), "rack b": w.racks("b"),
		"triggers": w.triggers,
	} {
		w.begin(name, work)
	}
	for i := range 6 {
		w.begin(fmt.Sprintf("stubborn %d", i), w.stubborn(i))
	}
	for i := range 2 {
		w.begin(fmt.Sprintf("lookups %d", i), w.lookups(i))
	}
	w.begin("probe", w.probe.run)
	natstest.Eventually(t, wholeLimit, "all kinds of work have begun", func() bool { return w.failed() || w.busy() })
	order := slices.Clone(faults)
	for end, n := time.Now().Add(soak), 0; !w.failed() && (n < len(order) || time.Now().Before(end)); n++ {
		if n > 0 && n%len(order) == 0 {
			rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		}
		w.inject(order[n%len(order)])
	}
	w.end()
	w.check()
	w.report()
}

// soaks returns the duration in the variable SOAK. Without it, it returns 0 and makes the test parallel.
func soaks(t *testing.T) time.Duration {
	t.Helper()
	soak, err := time.ParseDuration(os.Getenv("SOAK"))
	if err != nil && os.Getenv("SOAK") != "" {
		t.Fatalf("SOAK: %v", err)
	}
	if soak == 0 {
		t.Parallel()
	}
	return soak
}
