//go:build faults

package acceptance

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/parallel"
)

func TestSources_MessagesCountOnceWhileReplicasAndANodeDie(t *testing.T) {
	t.Parallel()
	binary, c := buildProgram(t, "testdata/pushes"), startServerCluster(t, 3)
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

// The rate counts from the first publish until every message has been applied.
func BenchmarkSources_Messages(b *testing.B) {
	binary, c := buildProgram(b, "testdata/pushes"), startServerCluster(b, 1)
	startFunction(b, binary, "--context", c.loginWithSubjects("function:pushes", "git.push.*"))
	publisher, admin := c.jetStream(c.connect(c.loginWithSubjects("publisher:git", "git.push.*"))), c.connect(c.admin(0))
	b.ResetTimer()
	err := parallel.ForEach(b.N, 64, func(i int) error {
		_, err := publisher.Publish(b.Context(), fmt.Sprint("git.push.k", i%1000), []byte("{}"))
		return err
	})
	if err != nil {
		b.Fatal(err)
	}
	for c.streamInfo(admin, "MUSTER_IN_pushes").State.Msgs+c.streamInfo(admin, "MUSTER_TRIGGERS").State.Msgs > 0 {
		time.Sleep(10 * time.Millisecond)
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "messages/s")
}
