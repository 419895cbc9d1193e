package acceptance

import (
	"context"
	"syscall"
	"testing"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/wire"
)

// Commands without --id outlast a frozen node, and each makes its change once. Each node is frozen in
// turn, because any of them may be the preferred writer or lead a stream.
func TestCommands_FrozenNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 3)
	operator := c.login("operator:alice")
	c.waitReplicated(operator)
	nc, hives := c.connect(operator), []string{"h1", "h2", "h3", "h4"}
	for _, hive := range hives {
		createAgent(t, nc, hive, "web", `{"command":["true"]}`)
	}
	commands := [][]string{
		{"declare", "restart", "h1", "web"},
		{"declare", "restart", "--hives", "h2,h3", "web"},
		{"call", "declare.restart.h4.web"},
		{"secret", "set", "db", "-f", c.writeFile("password", "hunter22")},
		{"apply", "-f", c.writeFile("h5.yaml", "hive: h5\nlabels: {role: web}\nagents: {web: {state: up}}\n")},
	}
	for i, node := range c.nodes {
		node.freeze()
		var running []*program
		for _, args := range commands {
			running = append(running, launch(t, append(args, "--timeout", "60s", "--context", operator)...))
		}
		for _, p := range running {
			if code := p.waitExit(clusterLimit); code != 0 {
				t.Errorf("with node %d frozen, %v exited with %d: %s%s", i+1, p, code, p.out, p.err)
			}
		}
		node.signal(syscall.SIGCONT) // it now handles the copies that it has received
		c.waitReplicated(operator)
	}
	for _, hive := range hives {
		history := retry(t, "history of "+hive, func(ctx context.Context) (*wire.History, error) {
			return client.Declare(nc).History(ctx, hive, wire.HistoryQuery{})
		})
		if got, want := len(history.Changes), 1+len(c.nodes); got != want {
			t.Errorf("%s has %d revisions, want %d: %+v", hive, got, want, history.Changes)
		}
	}
}
