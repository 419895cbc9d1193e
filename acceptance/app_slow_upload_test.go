package acceptance

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/client"
	"muster/internal/testing/slownet"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.Read(data) // never fails
	return data
}

// An upload resends little data, even if one chunk takes longer than the server's ping timeout.
func TestSlowLink_Upload(t *testing.T) {
	tier.Slow(t)
	for _, mbits := range []float64{10, 2, 0.5} {
		t.Run(fmt.Sprint(mbits), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				url := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.PingInterval, o.MaxPingsOut = 2*time.Second, 2 })).URL()
				serveProcess(t, url, "file")
				data, file := randomBytes(6*wire.FileChunk+100), filepath.Join(t.TempDir(), "data")
				if err := os.WriteFile(file, data, 0o600); err != nil {
					t.Fatal(err)
				}
				relay := slownet.Start(t, strings.TrimPrefix(url, "nats://"), mbits)
				if p := launch(t, "file", "upload", file, "--nats", "nats://"+relay.Addr); p.waitExit(5*time.Minute) != 0 {
					t.Fatal(p.err)
				}
				stored, err := client.File(natstest.Connect(t, url)).Status(t.Context(), digestOf(data))
				if sent := relay.Up.Bytes.Load(); err != nil || !stored.Complete || sent > int64(len(data))*3/2 {
					t.Errorf("%+v, %v, after %d bytes were sent", stored, err, sent)
				}
			})
		})
	}
}
