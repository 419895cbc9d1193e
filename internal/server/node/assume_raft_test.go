package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// This is why serverLogger stops a stream that fails to apply its log.
func TestAssume_AFullDiskDeletesARaftLog(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for range 3 { // on a busy machine, JetStream may shut down first
		if !logSurvivesAFullDisk(t, func(srv *server.Server) { srv.SetLogger(nil, false, false) }) {
			return
		}
	}
	t.Error("nats-server keeps the Raft log by itself")
}

func TestFullDiskKeepsTheRaftLog(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	if !logSurvivesAFullDisk(t, func(*server.Server) {}) {
		t.Error("the Raft log was deleted")
	}
}

// logSurvivesAFullDisk calls prepare on one server of three, and lets the store of a stream run out of space
// there while its Raft log can still grow. It reports whether the directory of that log outlasts the server.
func logSurvivesAFullDisk(t *testing.T, prepare func(*server.Server)) bool {
	servers := startThree(t)
	var full *server.Server
	// The meta leader hands over before it shuts JetStream down, and applies entries meanwhile.
	natstest.Eventually(t, time.Minute, "the cluster has a leader", func() bool {
		if i := slices.IndexFunc(servers, (*server.Server).JetStreamIsLeader); i >= 0 {
			full = servers[i]
		}
		return full != nil
	})
	nc, err := nats.Connect("", nats.InProcessServer(full))
	must(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	must(t, err)
	publish := func() bool { // each message fills a block
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, err := js.Publish(ctx, "S", make([]byte, 30_000))
		return err == nil
	}
	natstest.Eventually(t, time.Minute, "the stream exists", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", MaxBytes: 100_000, Replicas: 3})
		return err == nil
	})
	var log []string
	natstest.Eventually(t, time.Minute, "the stream stores a message", func() bool {
		stored := publish()
		log, _ = filepath.Glob(filepath.Join(full.StoreDir(), "*", "_js_", "S-*"))
		return stored && len(log) == 1
	})
	opened, err := os.Open(log[0]) // so that a new log cannot get the same inode
	must(t, err)
	defer opened.Close()
	before, err := opened.Stat()
	must(t, err)

	prepare(full)
	// nats-server recognizes a full disk by the text of the error, which includes the path of the store.
	blocks := filepath.Join(full.StoreDir(), "$G", "streams", "S", "msgs")
	for n := 2; n < 20; n++ {
		if err := os.Mkdir(filepath.Join(blocks, fmt.Sprint(n, ".blk")), 0o700); !os.IsExist(err) {
			must(t, err)
		}
	}
	stored := 0
	natstest.Eventually(t, time.Minute, "the others store more", func() bool {
		if publish() {
			stored++
		}
		return stored >= 10
	})
	natstest.Eventually(t, time.Minute, "the stream fails", func() bool { return full.Healthz(nil).Error != "" })
	<-time.After(time.Second) // for the entries that follow the failed one
	full.Shutdown()
	full.WaitForShutdown()
	after, err := os.Stat(log[0])
	return err == nil && os.SameFile(before, after)
}

// startThree starts three embedded NATS servers as a cluster. Their stores are named like the error of a full disk.
func startThree(t *testing.T) (servers []*server.Server) {
	port := natstest.Ports(t, 3)
	routes := server.RoutesFromStr(fmt.Sprintf("nats://127.0.0.1:%d,nats://127.0.0.1:%d,nats://127.0.0.1:%d", port, port+1, port+2))
	for i := range 3 {
		srv, err := StartNATS(&server.Options{
			ServerName: fmt.Sprint("n", i), StoreDir: filepath.Join(t.TempDir(), "no space left"), Host: "127.0.0.1", Port: server.RANDOM_PORT,
			Cluster: server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: port + i}, Routes: routes,
		}, slog.New(slog.DiscardHandler))
		must(t, err)
		t.Cleanup(func() { srv.Shutdown(); srv.WaitForShutdown() })
		servers = append(servers, srv)
	}
	return servers
}
