package resend_test

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/resend"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

const (
	busy     = `{"error_code":"Busy","retryable":true}`
	rejected = `{"error_code":"HiveNotDeclared","retryable":false}`
	timeout  = 5 * time.Second
)

// service replies to its nth request, counting from 0, as script says. An empty body means no reply.
type service struct {
	nc       *nats.Conn
	requests atomic.Int64
	deadline atomic.Pointer[time.Time] // according to the latest request's Muster-Timeout
}

func startService(t *testing.T, script func(n int64) (body string, after time.Duration)) *service {
	s := &service{nc: natstest.Connect(t, natstest.StartOne(t, natstest.WithoutJetStream()).URL())}
	if _, err := s.nc.Subscribe("op", func(m *nats.Msg) {
		left, _ := time.ParseDuration(m.Header.Get(wire.HeaderTimeout))
		s.deadline.Store(new(time.Now().Add(left)))
		body, after := script(s.requests.Add(1) - 1)
		reply := &nats.Msg{Data: []byte(body)}
		if body == busy || body == rejected {
			reply.Header = nats.Header{wire.HeaderErrorCode: {"500"}}
		}
		if body != "" {
			time.AfterFunc(after, func() { _ = m.RespondMsg(reply) }) // the test may be over
		}
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *service) request(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := resend.Request(ctx, s.nc, &nats.Msg{Subject: "op", Header: nats.Header{wire.HeaderTimeout: {timeout.String()}}})
	if err != nil {
		return "", err
	}
	return string(reply.Data), nil
}

func TestRequest_WhichReplyTheCallerGets(t *testing.T) {
	for name, c := range map[string]struct {
		first      string
		firstAfter time.Duration
		copies     []string // the last one repeats
		want       string
		took       time.Duration
	}{
		"a prompt reply":                  {"first", 0, []string{"copy"}, "first", 0},
		"a prompt error":                  {busy, 0, []string{"copy"}, busy, 0},
		"three attempts are lost":         {"", 0, []string{"", "", "copy"}, "copy", 750 * time.Millisecond},
		"a copy is rejected":              {"", 0, []string{rejected}, rejected, 250 * time.Millisecond},
		"copies are Busy, the first slow": {"first", 3 * time.Second, []string{busy}, "first", 3 * time.Second},
		"copies are Busy, the first lost": {"", 0, []string{busy}, busy, timeout},
		"all attempts are lost":           {"", 0, []string{""}, "", timeout},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := startService(t, func(n int64) (string, time.Duration) {
					if n == 0 {
						return c.first, c.firstAfter
					}
					return c.copies[min(int(n), len(c.copies))-1], 0
				})
				began := time.Now()
				got, err := s.request(resend.Allow(t.Context(), nuid.Next()))
				if took := time.Since(began); got != c.want || took != c.took || errors.Is(err, context.DeadlineExceeded) != (c.want == "") {
					t.Errorf("got %q, %v after %v, want %q after %v", got, err, took, c.want, c.took)
				}
				sent := s.requests.Load()
				if time.Sleep(timeout); s.requests.Load() != sent {
					t.Error("a copy was sent after the request had ended")
				}
				if late := s.deadline.Load().Sub(began.Add(timeout)); late != 0 {
					t.Errorf("the last attempt's deadline differs from the caller's by %v", late)
				}
			})
		})
	}
}

// A rejection stores no idempotency record, so it does not prevent another attempt from being applied.
func TestRequest_ARejectedChangeWaitsForTheOtherAttempts(t *testing.T) {
	for first, want := range map[string]struct {
		reply string
		took  time.Duration
	}{"applied": {"applied", 2 * time.Second}, rejected: {rejected, 2 * time.Second}, "": {rejected, timeout}} {
		natstest.FakeTime(t, func(t *testing.T) {
			s := startService(t, func(n int64) (string, time.Duration) {
				if n == 0 {
					return first, 2 * time.Second
				}
				return rejected, 0
			})
			began := time.Now()
			msg := &nats.Msg{Subject: "op", Header: nats.Header{wire.HeaderTimeout: {timeout.String()}, wire.HeaderRequestID: {"r1"}}}
			reply, err := resend.Request(resend.Allow(t.Context(), nuid.Next()), s.nc, msg)
			if err != nil || string(reply.Data) != want.reply || time.Since(began) != want.took || s.requests.Load() != 2 {
				t.Errorf("first reply %q: got %v, %v after %v and %d attempts", first, reply, err, time.Since(began), s.requests.Load())
			}
		})
	}
}

func TestRequest_SendsOnceUnlessAllowed(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := startService(t, func(int64) (string, time.Duration) { return "", 0 })
		if _, err := s.request(t.Context()); !errors.Is(err, context.DeadlineExceeded) || s.requests.Load() != 1 {
			t.Errorf("%d requests were sent, and the result is %v", s.requests.Load(), err)
		}
	})
}

func TestRequest_DoesNotAddToAnOverload(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := startService(t, func(int64) (string, time.Duration) { return "late", time.Second })
		ctx := resend.Allow(t.Context(), nuid.Next())
		for range 10 {
			if _, err := s.request(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if n := s.requests.Load(); n > 10+4 {
			t.Errorf("10 slow requests were sent %d times; only the first should have been repeated", n)
		}
	})
}
