package bench

import (
	"crypto/tls"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/connection"
	"muster/cmd/muster/perms"
	"muster/runtime/natstest"
)

// The echo process must connect with the same settings as the benchmark.
func TestBench_EchoGetsConnectionFlags(t *testing.T) {
	dir := t.TempDir()
	if err := (perms.Certs{Dir: dir, Name: "server", For: time.Hour}).Run(); err != nil {
		t.Fatal(err)
	}
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key"))
	if err != nil {
		t.Fatal(err)
	}
	tlsServer := natstest.Start(t, natstest.With(func(o *server.Options) {
		o.TLSConfig, o.TLSTimeout = &tls.Config{Certificates: []tls.Certificate{cert}}, waitLimit.Seconds()
	}))
	checkEchoStarts := func(t *testing.T, flags connection.Flags) {
		t.Helper()
		stop, err := Command{Flags: flags}.startEcho(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		stop()
	}
	t.Run("tlsca", func(t *testing.T) {
		checkEchoStarts(t, connection.Flags{NATS: tlsServer.URL(), TLSCA: filepath.Join(dir, "ca.crt")})
	})
	t.Run("inbox-prefix", func(t *testing.T) {
		t.Setenv("MUSTER_INBOX_PREFIX", "invalid.") // the echo process fails unless the flag overrides this
		checkEchoStarts(t, connection.Flags{NATS: natstest.Start(t).URL(), Inbox: "_INBOX.bench"})
	})
}
