//go:build faults

package acceptance

import (
	"testing"

	"muster/runtime/natstest"
)

// Requests may fail while the bucket's leader changes, but no view may be stale.
func TestSetHereViewThereWhileLeadersChange(t *testing.T) {
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a, b := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	setHereViewThere(t, c.URLs(), a, b, func() { c.StepDown("KV_muster_wanted") })
}

// While the bucket's leader changes, requests may fail with an outcome that is unknown. Each is then repeated under its
// id until its outcome is known, and counts as one that took as long.
func TestLinearizableWhileLeadersChange(t *testing.T) {
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a, b := startReplicaPair(t, c.Node(0).URL(), c.Node(1).URL())
	checkLinearizable(t, connectCaller(t, c.Node(2).URL(), a, b), a, b, 3, func() { c.StepDown("KV_muster_wanted") })
}
