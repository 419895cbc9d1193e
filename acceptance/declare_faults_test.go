package acceptance

import (
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// Requests may fail while the bucket's leader changes, but no view may be stale.
func TestReadAfterWriteWhileLeadersChange(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a, b := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	checkReadAfterWrite(t, c.URLs(), a, b, func() { c.StepDown("KV_muster_wanted") })
}

// While the bucket's leader changes, requests may fail with an unknown outcome. Each is retried
// with its id until the outcome is known, and counts as one operation that spans all attempts.
func TestLinearizableWhileLeadersChange(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a, b := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	checkLinearizable(t, connectCaller(t, c.Node(2).URL(), a, b), a, b, 3, func() { c.StepDown("KV_muster_wanted") })
}
