package hosting

import (
	"testing"
	"time"

	"muster/internal/deployment"
)

func TestPeers_AClaimLastsUntilAnotherNodeLeads(t *testing.T) {
	start := time.Now()
	silence := []deployment.Answer{{Node: "b", Unreachable: true}}
	heard := peers{}.after([]deployment.Answer{{Node: "b", Claims: []string{"f"}}, {Node: "older"}}, "a", start)
	silent := heard.after(silence, "a", start.Add(missingFrom))

	for name, c := range map[string]struct {
		peers  peers
		leader string
		want   bool
	}{
		"the leader claims":      {heard, "b", true},
		"an older node leads":    {heard, "older", false},
		"during an election":     {silent, "", true},
		"after an election":      {silent, "c", false},
		"the leader is silent":   {silent.after(silence, "a", start.Add(claimLifetime)), "b", false},
		"the claim is withdrawn": {heard.after([]deployment.Answer{{Node: "b"}}, "a", start), "b", false},
		"the node's own claim":   {heard.after([]deployment.Answer{{Node: "a", Claims: []string{"f"}}}, "a", start), "", false},
	} {
		if got := c.peers.claim("f", c.leader); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}

	if heard.anyMissing() || !silent.anyMissing() || silent.after(silence, "a", start.Add(missingUntil)).anyMissing() {
		t.Error("a peer must be missing only while its silence is recent")
	}
}
