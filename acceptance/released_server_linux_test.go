package acceptance

import (
	"testing"

	"muster/internal/testing/tier"
)

// Hives of the first two releases cannot enrol, but every hive works with a context from muster login.
func TestReleased_HiveOnMusterServer(t *testing.T) {
	tier.Slow(t)
	eachRelease(t, func(t *testing.T, _, file string) {
		c := startServerCluster(t, 1)
		launchReleased(t, file, "hive", "--name", "h1", "--context", c.login("hive:h1"))
		operator := c.connect(c.login("operator"))
		createAgent(t, operator, "h1", "a", "")
		waitHive(t, operator, "h1", isInSync)
	})
}
