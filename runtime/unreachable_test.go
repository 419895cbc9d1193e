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

// Who starts a function with a wrong address must find that in the log, and not thousands of lines of it.
func TestConnectSaysThatThereIsNoServer(t *testing.T) {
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
		const says = `msg="cannot connect to NATS; retrying" cause="no way there"`
		natstest.Eventually(t, limit, "it is said", func() bool { return log.count(says) > 0 })
		if n := log.count(says); n != 1 {
			t.Errorf("it is said %d times", n)
		}
	})
}

// failingDialer fails every connection attempt and calls the function for each.
type failingDialer func()

func (d failingDialer) Dial(string, string) (net.Conn, error) {
	d()
	return nil, errors.New("no way there")
}
