package acceptance

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestIngress_TokensWorkOnEveryNodeAndSurviveARestore(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	binary, c := buildProgram(t, "../examples/webhook"), newServerCluster(t, 3, nodePorts(t))
	for i := range c.nodes {
		c.start(i, "--ingress", "127.0.0.1:0")
	}
	c.waitReady()
	c.must("login", c.asAdmin("user", "add", "function:webhook", "--subjects", "git.push.*"), "--out", c.path("webhook.json"))
	replica := startFunction(t, binary, "--context", c.path("webhook.json"))
	kept, revoked := "Bearer "+c.asAdmin("user", "add", "caller:webhook:a", "--bearer"), "Bearer "+c.asAdmin("user", "add", "caller:webhook:b", "--bearer")
	push := func(node *program, want int, token, id string) {
		t.Helper()
		expectHTTP(t, want, "POST", node.ingressURL()+"/webhook/push/repo", `{"after":"a1"}`, "Authorization", token, "Idempotency-Key", id, "Prefer", "respond-async")
	}
	expectRecord := func(node *program, want string) {
		t.Helper()
		natstest.Eventually(t, clusterLimit, "the record is "+want, func() bool {
			_, got := sendHTTP("GET", node.ingressURL()+"/webhook/show/repo", "", "Authorization", kept)
			return got == want
		})
	}
	for _, node := range c.nodes {
		push(node, 202, revoked, "once")
		expectRecord(node, `{"pushes":1,"head":"a1"}`)
	}
	c.asAdmin("user", "revoke", "caller:webhook:b")
	for _, node := range c.nodes {
		push(node, 401, revoked, "never")
	}
	c.asAdmin("backup", c.path("backup"))

	c.stop(2, syscall.SIGKILL)
	push(c.nodes[1], 202, kept, "with two nodes")
	expectRecord(c.nodes[0], `{"pushes":2,"head":"a1"}`)
	c.stop(1, syscall.SIGKILL)
	natstest.Eventually(t, clusterLimit, "the last node refuses tokens", func() bool {
		_, text := sendHTTP("GET", c.nodes[0].ingressURL()+"/openapi.json", "", "Authorization", kept)
		return strings.Contains(text, "cannot check tokens")
	})

	c.stop(0, syscall.SIGKILL)
	replica.signal(syscall.SIGKILL)
	if err := os.RemoveAll(c.store(0)); err != nil {
		t.Fatal(err)
	}
	c.hosts = c.hosts[:1]
	node := c.start(0, "--ingress", "127.0.0.1:0", "--restore", c.path("backup"))
	expectHTTP(t, 200, "GET", node.ingressURL()+"/openapi.json", "", "Authorization", kept) // the function is down
	startFunction(t, binary, "--context", c.path("webhook.json"))
	push(node, 401, revoked, "never")
	push(node, 202, kept, "after the restore")
	expectRecord(node, `{"pushes":2,"head":"a1"}`)
}
