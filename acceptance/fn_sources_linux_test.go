package acceptance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/parallel"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// loginWithSubjects is like login for a role that is granted subjects.
func (c *serverCluster) loginWithSubjects(role, subjects string) string {
	c.t.Helper()
	file := c.path(strings.ReplaceAll(role, ":", "-") + ".json")
	c.must("login", c.asAdmin("user", "add", role, "--subjects", subjects), "--out", file)
	return file
}

// pushAll publishes the pushes with the numbers from to to-1, and repeats each until it is acknowledged.
func (c *serverCluster) pushAll(publisher *nats.Conn, from, to int) {
	for i := from; i < to; i++ {
		retry(c.t, "publish", func(ctx context.Context) (*jetstream.PubAck, error) {
			return c.jetStream(publisher).Publish(ctx, "git.push.repo", []byte("{}"), jetstream.WithMsgID(fmt.Sprint(i)))
		})
	}
}

// awaitPushes waits until every message has been applied, and checks their number.
func (c *serverCluster) awaitPushes(admin *nats.Conn, want int) {
	c.t.Helper()
	natstest.Eventually(c.t, clusterLimit, "no message waits", func() bool {
		return c.streamInfo(admin, "MUSTER_IN_pushes").State.Msgs+c.streamInfo(admin, "MUSTER_TRIGGERS").State.Msgs == 0
	})
	if got := c.asAdmin("pushes", "view", "repo", "-o", "json"); !strings.Contains(got, fmt.Sprintf(`"pushes":%d}`, want)) {
		c.t.Fatalf("want %d pushes: %s", want, got)
	}
}

func TestSources_GrantsRolesAndBackups(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	binary, c := buildProgram(t, "testdata/pushes"), newServerCluster(t, 1, nodePorts(t))
	c.start(0).waitReady()
	admin := []string{"--context", c.admin(0)}
	c.refused(2, "Muster's own", append([]string{"user", "add", "function:pushes", "--subjects", "muster.>"}, admin...)...)
	c.refused(2, "a publisher needs --subjects", append([]string{"user", "add", "publisher:git"}, admin...)...)
	user, publisherFile := c.login("function:pushes"), c.loginWithSubjects("publisher:git", "git.push.*")
	publisher, replica := c.connect(publisherFile), newProgram(t)
	replica.cmd.Path, replica.cmd.Args = binary, []string{binary, "--context", user}
	replica.start()
	natstest.Eventually(t, clusterLimit, "the replica names the command", func() bool {
		return strings.Contains(c.asAdmin("registry", "list", "-o", "json"), "muster user grant function:pushes --subjects 'git.push.*'")
	})
	c.asAdmin("user", "grant", "function:pushes", "--subjects", "git.push.*")
	c.pushAll(publisher, 0, 2)
	c.awaitPushes(c.connect(c.admin(0)), 2)
	if p := c.run(append([]string{"user", "add", "function:other", "--subjects", "git.>"}, admin...)...); p.exitCode == 0 || !strings.Contains(p.err.String(), "granted to function:pushes") {
		t.Errorf("overlapping grant: exit %d: %s", p.exitCode, p.err)
	}

	caller := c.login("caller:pushes:web")
	c.must("pushes", "push", "repo", "--context", caller)
	for _, args := range [][]string{{"pushes", "view", "repo"}, {"pushes", "list"}, {"declare", "list"}} {
		for _, file := range []string{caller, publisherFile} {
			if p := c.run(append(args, "--context", file)...); p.exitCode == 0 {
				t.Errorf("%v succeeds", p)
			}
		}
	}

	replica.signal(syscall.SIGTERM)
	replica.waitExit(startLimit)
	c.pushAll(publisher, 2, 4)
	c.asAdmin("backup", c.path("backup"))
	c.restoreBackup()
	publisher = c.connect(publisherFile)
	c.pushAll(publisher, 3, 5)
	startFunction(t, binary, "--context", user)
	c.awaitPushes(c.connect(c.admin(0)), 5) // the two messages from the backup may have been applied since
	c.asAdmin("dead", "replay", "1")
	c.asAdmin("dead", "replay", "2")
	c.awaitPushes(c.connect(c.admin(0)), 6)

	for _, withdraw := range [][]string{{"user", "grant", "function:pushes"}, {"user", "revoke", "function:pushes"}} {
		c.asAdmin("user", "grant", "function:pushes", "--subjects", "git.push.*")
		c.pushAll(publisher, 0, 1)
		c.asAdmin(withdraw...)
		if _, err := publisher.Request("git.push.repo", []byte("{}"), 5*time.Second); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("after %v, a message gets %v", withdraw, err)
		}
	}
}

func TestSources_MessagesCountOnceWhileReplicasAndANodeDie(t *testing.T) {
	tier.Slow(t)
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
