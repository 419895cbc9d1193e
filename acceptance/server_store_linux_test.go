package acceptance

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// TestServer_RefusesWithoutChanges starts stores and backups in ways that would lose data.
func TestServer_RefusesWithoutChanges(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	createAgent(t, c.connect(c.admin(0)), "h1", "web", "")
	backup := c.path("backup")
	c.asAdmin("backup", backup)
	c.asAdmin("backup", backup)
	c.refused(2, "is not a backup", "backup", c.store(0)+"/secret", "--context", c.admin(0))
	c.refused(6, "in use by another process", c.nodeArgs(0)...)
	c.stop(0, syscall.SIGTERM)

	intact := filesUnder(t, c.dir)[backup]
	otherSecret, ownSecret := c.writeFile("other", c.must("server", "keygen")), c.store(0)+"/secret"
	peers := c.hosts[0] + ",127.0.0.1:1,127.0.0.1:2"
	empty := func(args ...string) []string {
		return append([]string{"server", "--host", c.hosts[0], "--store", c.path("empty"), "--dns", "127.0.0.1:0"}, args...)
	}
	if err := os.MkdirAll(c.path("up/jetstream"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(c.path("unmounted"), 0o700); err != nil {
		t.Fatal(err)
	}
	c.writeFile("unmounted/server.json", filesUnder(t, c.store(0))[c.store(0)+"/server.json"])
	cases := map[string][]string{
		"has lost its data":         c.nodeArgs(0, "--store", c.path("unmounted"), "--secret-file", ownSecret),
		"belongs to a single node":  c.nodeArgs(0, "--peers", peers),
		"another secret; correct":   c.nodeArgs(0, "--secret-file", otherSecret),
		"already holds data":        c.nodeArgs(0, "--restore", backup),
		"truncated or damaged":      empty("--secret-file", ownSecret, "--restore", c.writeFile("cut", intact[:len(intact)-1])),
		"not a backup":              empty("--restore", otherSecret),
		"cluster with another":      empty("--restore", backup),
		"--peers needs --secret":    empty("--peers", peers),
		"three different nodes":     empty("--peers", c.hosts[0]+",127.0.0.1:1", "--secret-file", ownSecret),
		"does not hold a secret":    empty("--secret-file", backup),
		"is not from muster server": {"server", "--host", c.hosts[0], "--store", c.path("up"), "--dns", "127.0.0.1:0"},
	}
	before := filesUnder(t, c.dir)
	for _, cause := range slices.Sorted(maps.Keys(cases)) {
		c.refused(2, cause, cases[cause]...)
	}
	if _, err := os.Stat(c.path("empty")); !maps.Equal(before, filesUnder(t, c.dir)) || err == nil {
		t.Error("a refused start changed files")
	}

	// If the secret is lost, the data can be restored without its users.
	lost := newServerCluster(t, 1, 0)
	lost.hosts = c.hosts
	lost.start(0, "--restore", backup, "--drop-users").waitReady()
	lost.asAdmin("declare", "create", "h1", "new", "--state", "up")
	lost.stop(0, syscall.SIGTERM)
	// The same flags must not restore again, as when they were left in a unit file.
	again := lost.start(0, "--restore", backup, "--drop-users")
	again.waitReady()
	if view := lost.asAdmin("declare", "view", "h1"); !strings.Contains(view, `"web"`) || !strings.Contains(view, `"new"`) || !strings.Contains(again.out.String(), "is ignored") {
		t.Errorf("after a second start with --restore: %s\n%s", view, again.out)
	}
}

// When records have filled the store, a user can still be revoked, and the data backed up.
func TestServer_FullStore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.start(0, "--max-file-store", "4MB").waitReady()
	c.login("operator")
	admin := c.connect(c.admin(0))
	for size := 512 << 10; size > 0; {
		reply, err := admin.Request(wire.KeySubject(wire.BucketNetworks, "r1.1"), make([]byte, size), startLimit)
		if err != nil {
			t.Fatal(err)
		} else if strings.Contains(string(reply.Data), `"error"`) {
			size /= 2
		}
	}
	c.refused(5, "no storage left", "declare", "create", "h1", "a", "--state", "up", "-o", "table", "--context", c.admin(0))
	c.asAdmin("user", "revoke", "operator")
	c.asAdmin("backup", c.path("backup"))
}

// TestServer_RestoresOtherNATS restores a backup of plain NATS. `.ci/run servers` runs it on each release.
func TestServer_RestoresOtherNATS(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	own, c := natstest.StartOne(t), newServerCluster(t, 1, nodePorts(t))
	serveProcess(t, own.URL(), "declare")
	writer := &changeWriter{triggerClient: newTriggerClient(t, own.URL())}
	writer.write(30, 1)
	writer.checkOneEventEach()
	c.must("backup", c.path("backup"), "--nats", own.URL())
	c.start(0, "--restore", c.path("backup")).waitReady()
	_, original, _ := strings.Cut(c.must("declare", "history", "h0", "--limit", "100", "--nats", own.URL()), "[")
	if restored := c.asAdmin("declare", "history", "h0", "--limit", "100"); !strings.HasSuffix(restored, original) {
		t.Errorf("restored history:\n%s\noriginal:\n%s", restored, original)
	}
	// Each of the 30 changes, the restore's mark and one more change is one event.
	admin := c.connect(c.admin(0))
	createAgent(t, admin, "h0", "after", "")
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	retry(t, "count the events", func(ctx context.Context) (jetstream.Stream, error) {
		s, err := js.Stream(ctx, wire.StreamEvents)
		if err == nil && s.CachedInfo().State.Msgs != 32 {
			err = fmt.Errorf("%d events", s.CachedInfo().State.Msgs)
		}
		return s, err
	})
}
