package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestClusterFaults runs every kind of caller against three servers and two replicas, and injects each fault at least
// once. It then checks that nothing acknowledged is missing, that nothing was applied twice, and that
// the replies are linearizable. SOAK=1h repeats the faults for an hour, in random order.
func TestClusterFaults(t *testing.T) {
	tier.Slow(t)
	soak := soakDuration(t)
	w := startClusterFaultTest(t)
	defer w.explainFailure()
	if soak > 0 {
		w.logThroughput()
	}
	for name, work := range map[string]func() error{
		"declare": w.declareWorkload, "leases": w.leaseWorkload, "renewer": w.renewWorkload, "rack a": w.joinWorkload("a"), "rack b": w.joinWorkload("b"),
		"triggers": w.publishTriggers,
	} {
		w.startWorkload(name, work)
	}
	for i := range 6 {
		w.startWorkload(fmt.Sprintf("retrying caller %d", i), w.retryWorkload(i))
	}
	for i := range 2 {
		w.startWorkload(fmt.Sprintf("lookups %d", i), w.lookupWorkload(i))
	}
	w.startWorkload("probe", w.probe.run)
	natstest.Eventually(t, recoveryLimit, "all workloads have started", func() bool { return w.failed() || w.workloadsStarted() })
	order := slices.Clone(faults)
	for end, n := time.Now().Add(soak), 0; !w.failed() && (n < len(order) || time.Now().Before(end)); n++ {
		if n > 0 && n%len(order) == 0 {
			rand.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
		}
		w.inject(order[n%len(order)])
	}
	w.stopWorkloads()
	w.check()
	w.report()
}

// soakDuration returns the duration in the environment variable SOAK. If that is unset, it returns
// 0 and makes the test parallel.
func soakDuration(t *testing.T) time.Duration {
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
