package acceptance

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/custom"
	"muster/internal/testing/tier"
	"muster/wire"
)

func (c *serverCluster) jetStream(nc *nats.Conn) jetstream.JetStream {
	js, err := jetstream.New(nc)
	if err != nil {
		c.t.Fatal(err)
	}
	return js
}

func (c *serverCluster) startAll(args ...string) {
	for i := range c.nodes {
		c.start(i, args...)
	}
	c.waitReady()
}

func (c *serverCluster) stopAll(s syscall.Signal) {
	for i := range c.nodes {
		c.stop(i, s)
	}
}

// storeSixMB stores a declaration, a file, and the streams of two custom functions.
func (c *serverCluster) storeSixMB() {
	nc := c.connect(c.admin(0))
	defer nc.Close()
	createAgent(c.t, nc, "h1", "db", "")
	uploadFile(c.t, nc, make([]byte, 6<<20))
	for _, name := range []string{"one", "two"} {
		mustRequest(c.t, nc, custom.ReportSubject(name), `{"replica":"starting","new":true,"stopped":true}`).mustSucceed(c.t)
	}
}

// checkFits checks that the cluster has the data of storeSixMB, accepts changes, and has the given limit.
func (c *serverCluster) checkFits(limit int64) {
	c.t.Helper()
	nc := c.connect(c.admin(0))
	defer nc.Close()
	retry(c.t, "the limits", func(ctx context.Context) (bool, error) {
		info, err := c.jetStream(nc).AccountInfo(ctx)
		if err != nil {
			return false, err
		}
		var reserved, limited int64
		for s := range c.jetStream(nc).ListStreams(ctx).Info() {
			if s.Config.MaxBytes > 0 {
				reserved, limited = reserved+s.Config.MaxBytes, limited+1
			}
		}
		if info.Limits.MaxStore != limit*int64(len(c.nodes)) || limited != 13 || reserved > limit*3/5 {
			err = fmt.Errorf("the account's limit is %d, and %d streams reserve %d", info.Limits.MaxStore, limited, reserved)
		}
		return true, err
	})
	createAgent(c.t, nc, "h1", "new", "")
	if view, files := c.asAdmin("declare", "view", "h1"), c.asAdmin("file", "list"); !strings.Contains(view, `"db"`) || !strings.Contains(files, `"complete":true`) {
		c.t.Errorf("data is missing: %s %s", view, files)
	}
}

func TestServerLimits_LoweredOnOneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	c.storeSixMB()
	c.asAdmin("backup", c.path("backup"))
	c.stop(0, syscall.SIGTERM)

	c.refused(2, "needs 7MB, and --max-file-store is 5MB", c.nodeArgs(0, "--max-file-store", "5MB")...)
	for range 3 { // NATS opens its accounts in a random order
		c.startAll("--max-file-store", "1GB")
		c.checkFits(1 << 30)
		c.stopAll(syscall.SIGKILL)
	}

	second := newServerCluster(t, 1, 0)
	second.hosts, second.secret = c.hosts, c.store(0)+"/secret"
	refusal := second.run(second.nodeArgs(0, "--restore", c.path("backup"), "--max-file-store", "5MB")...)
	advice := regexp.MustCompile(`use --max-file-store (9MB)`).FindStringSubmatch(refusal.err.String())
	if _, err := os.Stat(second.store(0)); refusal.exitCode != 2 || advice == nil || err == nil {
		t.Fatalf("exit %d, store: %v: %s", refusal.exitCode, err, refusal.err)
	}
	second.startAll("--restore", c.path("backup"), "--max-file-store", advice[1])
	second.checkFits(9 << 20)
}

func TestServerLimits_LoweredOnThreeNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 3)
	c.storeSixMB()
	for range 2 { // the second start replays the edits of the first
		c.stopAll(syscall.SIGKILL)
		c.startAll("--max-file-store", "1GB")
		c.checkFits(1 << 30)
	}
	c.stop(0, syscall.SIGKILL)
	if err := os.RemoveAll(c.store(0)); err != nil {
		t.Fatal(err)
	}
	c.start(0, "--max-file-store", "1GB")
	c.waitReady()
	c.checkFits(1 << 30)
	c.waitReplicated(c.admin(0))
}

func TestServerLimits_RestoreIntoThreeSmallNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	one := startServerCluster(t, 1)
	one.storeSixMB()
	one.asAdmin("backup", one.path("backup"))
	one.stop(0, syscall.SIGTERM)

	c := newServerCluster(t, 3, nodePorts(t))
	c.secret = one.store(0) + "/secret"
	restore := []string{"--restore", one.path("backup"), "--max-file-store", "9MB"}
	c.start(1, "--max-file-store", "9MB")
	c.start(2, "--max-file-store", "5MB")
	c.refused(2, "on node "+c.hosts[2]+", the backup needs 7MB", c.nodeArgs(0, restore...)...)
	c.stop(2, syscall.SIGKILL)
	c.start(2, "--max-file-store", "9MB")
	c.start(0, restore...)
	c.waitReady()
	c.checkFits(9 << 20)
}

// The bucket is from a release that left it with the default of 1,000 consumers.
func TestServerLimits_Consumers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	nc := c.connect(c.admin(0))
	mustRequest(t, nc, "muster.resolve.define.db", `{"static":{"one":"127.0.0.1:80"}}`).mustSucceed(t)
	setLimit := func(limit int) {
		retry(t, "edit the bucket", func(ctx context.Context) (jetstream.Stream, error) {
			s, err := c.jetStream(nc).Stream(ctx, wire.BucketStream(wire.BucketResolved))
			if err != nil {
				return nil, err
			}
			config := s.CachedInfo().Config
			config.MaxConsumers = limit
			return c.jetStream(nc).UpdateStream(ctx, config)
		})
	}
	setLimit(-1)
	c.stop(0, syscall.SIGTERM)
	c.startAll()

	reader := c.connect(c.login("reader:rita"))
	for i := range 1100 {
		w, err := client.Watch(t.Context(), reader, "db")
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		for backends, _ := w.Backends(); len(backends) == 0; backends, _ = w.Backends() {
			select {
			case <-w.Changes():
			case <-time.After(startLimit):
				t.Fatalf("watch %d gets no backends", i+1)
			}
		}
	}
	setLimit(1000) // the reader has used up every consumer
	c.asAdmin("backup", c.path("backup"))
}
