package runtime_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/runtime"
	"muster/runtime/natstest"
)

// logBuffer collects log output and is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) count(substring string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), substring)
}

// A process that cannot reach its server logs that once, and not for every attempt.
func TestConnectLogsAnUnreachableServerOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var log logBuffer
		tries := 0
		var mu sync.Mutex
		bus, err := runtime.Connect(runtime.Options{
			Name: t.Name(), Log: slog.New(slog.NewTextHandler(&log, nil)),
			Dial: func(o ...nats.Option) (*nats.Conn, error) {
				return nats.Connect("nats://127.0.0.1:1", append(o, nats.SetCustomDialer(failingDialer(func() {
					mu.Lock()
					defer mu.Unlock()
					tries++
				})))...)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = bus.Close(t.Context()) })
		natstest.Eventually(t, limit, "some attempts", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return tries >= 4
		})
		const message = `msg="cannot connect to NATS; retrying" cause="no route to host"`
		natstest.Eventually(t, limit, "the failure is logged", func() bool { return log.count(message) > 0 })
		if n := log.count(message); n != 1 {
			t.Errorf("the failure is logged %d times, want once", n)
		}
	})
}

// failingDialer fails every connection attempt and calls the function for each.
type failingDialer func()

func (d failingDialer) Dial(string, string) (net.Conn, error) {
	d()
	return nil, errors.New("no route to host")
}
