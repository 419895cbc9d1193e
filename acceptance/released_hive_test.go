package acceptance

import (
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// A hive of the first release does not run configs, and status reports that it is too old.
func TestReleased_HiveUnderAConfig(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	file, s := buildReleased(t, firstRelease), natstest.Start(t)
	serveProcess(t, s.URL(), "declare")
	h := &hookHive{t: t, nc: natstest.Connect(t, s.URL())}
	launchReleased(t, file, "hive", "--nats", s.URL(), "--name", "h1")
	mustRequest(t, h.nc, "muster.declare.apply.h1", `{"agents":{"a":{"state":"up","config":{"n":1}},"b":{"state":"up"}}}`).mustSucceed(t)
	natstest.Eventually(t, startLimit, "only the agent without a config is in sync", func() bool {
		s := h.status()
		return !s.InSync && s.Agents["b"].InSync && strings.Contains(s.Agents["a"].Error, "upgrade")
	})
}
