package acceptance

import (
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/testing/banktest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestFunctions_TransfersAreExactWhileReplicasAndServersDie(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, c := buildProgram(t, "../internal/testing/bank"), startServerCluster(t, 3)
	operator := c.login("operator")
	nc := c.connect(operator, nats.MaxReconnects(-1)) // before the function has a user
	user := c.login("function:bank")
	replicas := []*program{startFunction(t, binary, "--context", user), startFunction(t, binary, "--context", user), startFunction(t, binary, "--context", user)}
	load := banktest.StartLoad(t.Context(), nc, 250*time.Millisecond)
	waitMore := func() {
		target := load.Done.Load() + 300
		natstest.Eventually(t, clusterLimit, "transfers succeed", func() bool { return load.Done.Load() >= target })
	}
	for i := range replicas { // one of them is the preferred writer
		waitMore()
		replicas[i].signal(syscall.SIGKILL)
		if i == 1 {
			c.stop(0, syscall.SIGKILL)
			waitMore()
			c.start(0)
		}
		replicas[i] = startFunction(t, binary, "--context", user)
	}
	waitMore()
	load.Stop()
	check := func(context.Context) (bool, error) { return true, load.Check() }
	retry(t, "the balances are exact", check)
	c.waitReplicated(operator)
	natstest.Eventually(t, clusterLimit, "status shows a healthy function and no dead letter", func() bool {
		p := c.run("status", "--context", operator)
		return p.exitCode == 0 && strings.Contains(p.out.String(), "1 healthy (bank)")
	})
	retry(t, "the balances stay exact", check)
	t.Logf("%d transfers", load.Done.Load())
	if code := c.run("user", "revoke", "function:bank", "--context", c.admin(1)).exitCode; code != 0 {
		t.Fatalf("revoke: exit %d", code)
	}
	c.refused(5, "no replica of the function bank responds", "bank", "view", "a0", "--context", operator)
}

func TestFunctions_BackupHoldsRecordsTimersAndUsers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, port := buildProgram(t, "../internal/testing/bank"), nodePorts(t)
	old := newServerCluster(t, 1, port)
	old.start(0).waitReady()
	operator, user := old.login("operator"), old.login("function:bank")
	replica := startFunction(t, binary, "--context", user)
	old.must("bank", "transfer", "a", "--to", "b", "--amount", "5", "--context", operator)
	hasBalance := func(nc *nats.Conn, account string, want int) {
		t.Helper()
		natstest.Eventually(t, clusterLimit, "the balance of "+account, func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			reply, err := client.Call[struct {
				Record banktest.Account `json:"record"`
			}](ctx, nc, "bank", "view", account, struct{}{})
			return err == nil && reply.Record.Balance == want
		})
	}
	hasBalance(old.connect(operator), "b", 5)
	old.must("bank", "transfer", "a", "--to", "b", "--amount", "2", "--millis", "3000", "--context", operator)
	replica.signal(syscall.SIGTERM)
	if code := replica.waitExit(startLimit); code != 0 {
		t.Errorf("the function exited with %d", code)
	}
	old.asAdmin("backup", old.path("backup"))
	old.stop(0, syscall.SIGKILL)

	restored := newServerCluster(t, 1, port)
	restored.secret = old.store(0) + "/secret"
	restored.start(0, "--restore", old.path("backup")).waitReady()
	startFunction(t, binary, "--context", user)
	nc := restored.connect(operator)
	hasBalance(nc, "a", -7)
	hasBalance(nc, "b", 7)
	admin := restored.connect(restored.admin(0))
	natstest.Eventually(t, startLimit, "each change of b is one event", func() bool {
		m, err := admin.Request("$JS.API.STREAM.INFO.MUSTER_FN_bank", []byte(`{"subjects_filter":">"}`), time.Second)
		return err == nil && strings.Contains(string(m.Data), `"muster.event.bank.b":2`)
	})
}

func TestFunctions_GrantsChangeWithoutARestart(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, c := buildProgram(t, "../examples/ipam"), startServerCluster(t, 3)
	p := newProgram(t)
	p.cmd.Path, p.cmd.Args = binary, []string{binary, "--context", c.login("function:ipam")}
	p.start()
	awaitRegistry := func(what string, isUnhealthy bool) {
		natstest.Eventually(t, clusterLimit, what, func() bool {
			list := c.asAdmin("registry", "list", "-o", "json")
			hasAdvice := strings.Contains(list, "muster user grant function:ipam --events rack")
			return strings.Contains(list, `"replicas":1`) && hasAdvice == isUnhealthy && (isUnhealthy || !strings.Contains(list, `"problems":["`))
		})
	}
	for range 2 {
		awaitRegistry("the function names the missing grant", true)
		c.asAdmin("user", "grant", "function:ipam", "--events", "rack")
		awaitRegistry("the function is healthy", false)
		c.asAdmin("user", "grant", "function:ipam")
	}
}
