package acceptance

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkRestore measures `muster server --restore` from the start of the nodes until all are ready.
// The memory is the peak of the largest node, and the CPU time is that of all nodes. Run it with
// -benchtime 1x, and with TMPDIR on a disk that has 6 GB free. -baseline measures another build instead.
func BenchmarkRestore(b *testing.B) {
	b.Setenv("GOGC", "100") // the default, whatever the benchmark itself runs with
	files := func(b *testing.B, nc *nats.Conn) {
		for range 12 {
			uploadRandom(b, nc, 100e6)
		}
	}
	for _, c := range []struct {
		name  string
		nodes int
		fill  func(*testing.B, *nats.Conn)
	}{
		{"messages", 3, func(b *testing.B, nc *nats.Conn) { storeRevisions(b, nc, 10_000, 423_000) }},
		{"files", 1, files},
		{"files-on-three", 3, files},
	} {
		b.Run(c.name, func(b *testing.B) {
			file := backUpFleet(b, func(nc *nats.Conn) { c.fill(b, nc) })
			for b.Loop() {
				measureRestore(b, file, c.nodes)
			}
		})
	}
}

// backUpFleet returns a backup of a plain NATS server that fill has written to. That server does not
// sync, so filling it is quick.
func backUpFleet(t testing.TB, fill func(*nats.Conn)) (file string) {
	source, c := natstest.StartOne(t), newServerCluster(t, 1, 0)
	replica := serveProcess(t, source.URL(), "--max-file-store", "10GB")
	nc := natstest.Connect(t, source.URL())
	fill(nc)
	nc.Close()
	replica.killAndCheckLog()
	backup := c.launch("backup", c.path("backup"), "--nats", source.URL())
	if code := backup.waitExit(10 * time.Minute); code != 0 {
		t.Fatalf("muster backup exited with %d", code)
	}
	t.Log(strings.TrimSpace(backup.out.String() + backup.err.String()))
	source.Stop()
	return c.path("backup")
}

// storeRevisions stores revisions of declarations, of about 850 bytes each, and waits for their events.
func storeRevisions(t testing.TB, nc *nats.Conn, hives, revisions int) {
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	for i := range revisions {
		agents := make([]string, 10)
		for a := range agents {
			agents[a] = fmt.Sprintf(`"agent-%d":{"state":"up","config":{"command":["app","%s"]}}`, a, rand.Text())
		}
		subject := wire.KeySubject(wire.BucketWanted, fmt.Sprint("h", i%hives))
		if _, err := js.PublishAsync(subject, []byte(`{"agents":{`+strings.Join(agents, ",")+`}}`), jetstream.WithStallWait(time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	waitMessages(t, js, wire.StreamEvents, revisions)
}

// waitMessages waits until a stream has exactly the given number of messages.
func waitMessages(t testing.TB, js jetstream.JetStream, stream string, want int) {
	t.Helper()
	retry(t, "count the messages of "+stream, func(ctx context.Context) (jetstream.Stream, error) {
		s, err := js.Stream(ctx, stream)
		if err == nil && s.CachedInfo().State.Msgs != uint64(want) {
			err = fmt.Errorf("%d messages, want %d", s.CachedInfo().State.Msgs, want)
		}
		return s, err
	})
}

// uploadRandom uploads a file that cannot be compressed.
func uploadRandom(t testing.TB, nc *nats.Conn, size int) {
	content := make([]byte, size)
	rand.Read(content)
	uploadFile(t, nc, content)
}

func measureRestore(b *testing.B, file string, nodes int) {
	c := newServerCluster(b, nodes, nodePorts(b))
	c.binary = *baseline
	syscall.Sync() // or the restore would wait for the backup's own writes
	began := time.Now()
	c.start(0, "--restore", file)
	for i := 1; i < nodes; i++ {
		c.start(i)
	}
	for _, n := range c.nodes {
		natstest.Eventually(b, 30*time.Minute, "a node is ready or exits", func() bool { return isReady(n) || !n.running() })
		n.waitReady()
	}
	b.ReportMetric(time.Since(began).Seconds(), "s/restore")
	b.ReportMetric(peakMemory(c.nodes...), "peak-MB")
	var total time.Duration
	for _, n := range c.nodes {
		cpu, _ := n.resourceUsage()
		total += cpu
	}
	b.ReportMetric(total.Seconds(), "cpu-s")
	b.ReportMetric(0, "ns/op")
	c.stopAll(syscall.SIGKILL)
	if err := os.RemoveAll(c.dir); err != nil {
		b.Fatal(err)
	}
}
