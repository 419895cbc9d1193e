//go:build faults

package acceptance

import (
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
)

func TestSources_MessagesCountOnceWhileReplicasAndANodeDie(t *testing.T) {
	t.Parallel()
	binary, c := buildProgram(t, "../internal/testing/pushes"), startServerCluster(t, 3)
	user := c.loginWithSubjects("function:pushes", "git.push.*")
	publisher := c.connect(c.loginWithSubjects("publisher:git", "git.>"), nats.MaxReconnects(-1))
	replicas := []*program{startFunction(t, binary, "--context", user), startFunction(t, binary, "--context", user)}
	for i := range replicas { // one of them relays
		c.pushAll(publisher, 200*i, 200*i+100)
		replicas[i].signal(syscall.SIGKILL)
		c.pushAll(publisher, 200*i+90, 200*i+200)
	}
	c.stop(1, syscall.SIGKILL)
	c.pushAll(publisher, 400, 450)
	c.start(1).waitReady()
	c.pushAll(c.connect(c.admin(1), c.onlyNode(1)), 450, 500) // a restarted node maps the subject again
	startFunction(t, binary, "--context", user)
	c.awaitPushes(c.connect(c.admin(0)), 500)
}
