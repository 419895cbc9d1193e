package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A terminal that closes breaks the daemon's log and sends SIGHUP. The daemon must survive the
// first, and shut down cleanly on the second.
func TestDaemon_StopsGracefullyWhenItsTerminalCloses(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	// Under nohup the children would inherit an ignored SIGHUP. A handled signal is reset by exec.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	for _, c := range []struct{ command, ready string }{
		{"serve --nats URL --http 127.0.0.1:0", "ready nats="},
		{"hive --name h1 --nats URL", "msg=connected"},
		{"sled --part P --serial S --store DIR --nats URL", "msg=serving"},
		{"up --listen 127.0.0.1:0 --http 127.0.0.1:0 --store DIR", "ready nats="},
	} {
		args := strings.Fields(c.command)
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			node := natstest.Start(t)
			values := strings.NewReplacer("URL", node.URL(), "DIR", t.TempDir())
			for i := range args {
				args[i] = values.Replace(args[i])
			}
			p := startProcess(t, args...)
			p.readUntil(t, c.ready)
			p.log.Close()
			node.Restart()                // every daemon except up logs this
			p.stopWith(t, syscall.SIGHUP) // every daemon logs this
		})
	}
}

// A hive's --on-change command must finish even if it prints a lot and the hive's log is never
// read.
func TestDaemon_UnreadLogDoesNotBlockHooks(t *testing.T) {
	t.Parallel()
	node := natstest.Start(t)
	js, err := jetstream.New(natstest.Connect(t, node.URL()))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for _, bucket := range []string{wire.BucketReported, wire.BucketWanted} {
		kv, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucket})
		if err == nil && bucket == wire.BucketWanted {
			_, err = kv.PutString(ctx, "h1", `{"agents":{"a":{"state":"up"}}}`)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	did := filepath.Join(t.TempDir(), "did")
	startProcess(t, "hive", "--name", "h1", "--nats", node.URL(), "--on-change", "yes | head -c 300000; : >"+did)
	natstest.Eventually(t, waitTimeout, "the hook exits", func() bool {
		_, err := os.Stat(did)
		return err == nil
	})
}
