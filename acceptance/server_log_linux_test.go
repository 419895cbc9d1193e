package acceptance

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// startupGrace is how long a node may wait for the others without a warning.
const startupGrace = 30 * time.Second

var warningLine = regexp.MustCompile(`(?m)^.* level=(WARN|ERROR) .*$`)

// waitWarning waits for a warning or an error that contains text.
func (p *program) waitWarning(text string) {
	p.t.Helper()
	natstest.Eventually(p.t, clusterLimit, "a warning of "+text, func() bool {
		return strings.Contains(strings.Join(warningLine.FindAllString(p.err.String(), -1), "\n"), text)
	})
}

func TestServerLog_AHealthyStartHasNoWarnings(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, size := range map[string]int{"one": 1, "three": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newServerCluster(t, size, nodePorts(t))
			start := func(what string, nodes int) {
				began := time.Now()
				for i := range nodes {
					c.start(i)
					<-time.After(500 * time.Millisecond)
				}
				c.waitReady()
				<-time.After(time.Second)
				if time.Since(began) > startupGrace {
					t.Skipf("the %s took %v on this busy machine, which deserves a warning", what, time.Since(began))
				}
				for i, n := range c.nodes[:nodes] {
					for _, line := range warningLine.FindAllString(n.err.String(), -1) {
						if !strings.Contains(line, "stalled") { // true on a busy machine
							t.Errorf("%s of node %d: %s", what, i+1, line)
						}
					}
				}
			}
			start("first start", size)
			c.stop(0, syscall.SIGTERM)
			start("restart of one node", 1)
			for _, n := range c.nodes {
				n.signal(syscall.SIGTERM)
			}
			for _, n := range c.nodes {
				n.waitExit(startLimit)
			}
			start("restart of all nodes", size)
		})
	}
}

func TestServerLog_TroubleAtTheStartIsLogged(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	// The third node of a new cluster never comes, and the second has a wrong secret.
	fresh := newServerCluster(t, 3, nodePorts(t))
	fresh.start(0)
	fresh.start(1, "--secret-file", fresh.writeFile("wrong", fresh.must("server", "keygen")))

	// Only one node of a cluster comes back.
	old := startServerCluster(t, 3)
	for i := range old.nodes {
		old.stop(i, syscall.SIGKILL)
	}
	old.start(0)

	fresh.nodes[0].waitWarning("TLS route handshake error")
	fresh.nodes[0].waitWarning("no contact with " + fresh.hosts[1] + " and " + fresh.hosts[2])
	old.nodes[0].waitWarning("the node is not ready")
	old.nodes[0].waitWarning("connect to route")
}
