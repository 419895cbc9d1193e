package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// startOn starts a NATS server on dir. The channel receives the write errors that its logger finds.
func startOn(t *testing.T, dir string, withJetStream bool) (*server.Server, <-chan string) {
	t.Helper()
	failures := make(chan string, 100)
	srv, err := newNATS(&server.Options{StoreDir: dir, JetStream: withJetStream, Host: "127.0.0.1", Port: server.RANDOM_PORT})
	if err == nil {
		err = startNATS(srv, &serverLogger{log: slog.New(slog.DiscardHandler), writeFailed: func(message string) { failures <- message }, onError: func(string) {}})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(srv.Shutdown)
	return srv, failures
}

func jetStreamOf(t *testing.T, srv *server.Server) jetstream.JetStream {
	t.Helper()
	nc, err := nats.Connect("", nats.InProcessServer(srv))
	must(t, err)
	t.Cleanup(nc.Close)

	js, err := jetstream.New(nc)
	must(t, err)
	return js
}

// openStream creates a stream with small blocks if necessary. It returns the stream's directory, and
// a function that stores a message as large as a block.
func openStream(t *testing.T, srv *server.Server) (dir string, publish func(time.Duration) error) {
	t.Helper()
	js := jetStreamOf(t, srv)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", MaxBytes: 100_000})
	must(t, err)
	return filepath.Join(srv.StoreDir(), "$G", "streams", "S"), func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := js.Publish(ctx, "S", make([]byte, 30_000))
		return err
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// This is why a node watches the server's log, and restarts.
func TestAssume_AWriteErrorIsLoggedAndLastsUntilARestart(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	srv, failures := startOn(t, store, true)
	dir, publish := openStream(t, srv)
	must(t, publish(time.Minute))
	obstacle := filepath.Join(dir, "msgs", "2.blk")
	must(t, os.Mkdir(obstacle, 0o700))
	if publish(200*time.Millisecond) == nil {
		t.Fatal("the next block was written")
	}
	select {
	case <-failures:
	case <-time.After(time.Minute):
		t.Fatal("the logger found no write error")
	}
	must(t, os.RemoveAll(obstacle))
	if err := publish(200 * time.Millisecond); err == nil || !srv.JetStreamEnabled() {
		t.Errorf("the stream has recovered, or JetStream is disabled: %v", err)
	}
	srv.Shutdown()
	srv, _ = startOn(t, store, true)
	_, publish = openStream(t, srv)
	must(t, publish(time.Minute))
}

// This is why a node that cannot write starts without JetStream.
func TestAssume_AStreamThatFailsToOpenIsKeptButLooksAbsent(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	srv, _ := startOn(t, store, true)
	dir, publish := openStream(t, srv)
	must(t, publish(time.Minute))
	srv.Shutdown()
	must(t, os.RemoveAll(filepath.Join(dir, "obs")))
	must(t, os.WriteFile(filepath.Join(dir, "obs"), nil, 0o600)) // where the server creates a directory

	srv, _ = startOn(t, store, false)
	srv.Shutdown()
	srv, _ = startOn(t, store, true)
	if _, err := jetStreamOf(t, srv).Stream(t.Context(), "S"); !errors.Is(err, jetstream.ErrStreamNotFound) {
		t.Errorf("a stream that failed to open: %v, want it not to be found", err)
	}
	srv.Shutdown()

	must(t, os.Remove(filepath.Join(dir, "obs")))
	srv, _ = startOn(t, store, true)
	stream, err := jetStreamOf(t, srv).Stream(t.Context(), "S")
	must(t, err)
	if messages := stream.CachedInfo().State.Msgs; messages != 1 {
		t.Errorf("the repaired stream has %d messages, want 1", messages)
	}
}
