package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime/natstest"
	"muster/wire"
)

// serveOps serves a test function named "own" that has only the given ops.
func serveOps(t *testing.T, url string, ops ...Op) (*Bus, *Service) {
	t.Helper()
	bus, err := Connect(Options{Name: "own", Dial: URL(url), Replicas: natstest.Copies(url, 1), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	service, err := bus.Serve(t.Context(), Function{Name: "own", Version: "1.0.0", Ops: ops}, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	return bus, service
}

func stopServing(t *testing.T, bus *Bus, service *Service) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := errors.Join(bus.Stop(ctx, service), bus.Close(ctx)); err != nil {
		t.Errorf("stop: %v", err)
	}
}

// askOwn sends a request to the function from serveOps. headers holds alternating names and values.
// On success, e.Code is empty.
func askOwn(nc *nats.Conn, op, body string, headers ...string) (e wire.ErrorBody, err error) {
	msg := nats.NewMsg(wire.Subject("own", op))
	msg.Data = []byte(body)
	for i := 0; i < len(headers); i += 2 {
		msg.Header.Set(headers[i], headers[i+1])
	}
	reply, err := nc.RequestMsg(msg, 30*time.Second)
	if err != nil {
		return e, err
	}
	return e, json.Unmarshal(reply.Data, &e)
}

// A handler that misses its deadline causes a timeout reply. The outcome is not_applied for a read,
// and unknown for a write.
func TestTimeout_ReportsTheOutcome(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		end := make(chan struct{})
		hang := func(context.Context, *Request[struct{}]) (any, error) {
			<-end
			return struct{}{}, nil
		}
		bus, service := serveOps(t, s.URL(),
			NewOp[struct{}, struct{}](Op{Name: "read"}, hang), NewOp[struct{}, struct{}](Op{Name: "write", Changes: true}, hang))
		defer stopServing(t, bus, service)
		defer close(end)
		nc := natstest.Connect(t, s.URL())
		for op, want := range map[string]string{"read": wire.NotApplied, "write": wire.Unknown} {
			e, err := askOwn(nc, op, "", wire.HeaderTimeout, "50ms")
			if err != nil || e.Code != wire.DeadlineExceeded || e.Details["outcome"] != want {
				t.Errorf("%s: %+v, %v, want the outcome %s", op, e, err, want)
			}
		}
	})
}

// An error has the caller's id, however early the request was rejected.
func TestErrors_HaveTheCallersID(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, service := serveOps(t, s.URL(), NewOp[struct{}, struct{}](Op{Name: "read"}, func(context.Context, *Request[struct{}]) (any, error) { return struct{}{}, nil }))
		defer stopServing(t, bus, service)
		nc := natstest.Connect(t, s.URL())
		if e, err := askOwn(nc, "read", "", wire.HeaderTimeout, "soon", wire.HeaderRequestID, "mine"); err != nil || e.Code != wire.InvalidRequest || e.RequestID != "mine" {
			t.Errorf("a wrong header: %+v, %v", e, err)
		}
		service.inFlight.Add(maxInFlight)
		defer service.inFlight.Add(-maxInFlight)
		if e, err := askOwn(nc, "read", "{}", wire.HeaderRequestID, "mine"); err != nil || e.Code != wire.Busy || e.RequestID != "mine" {
			t.Errorf("at the limit: %+v, %v", e, err)
		}
		time.Sleep(time.Millisecond) // capacity is released after the reply is sent
		if n := service.inFlightBytes.Load(); n != 0 {
			t.Errorf("%d bytes in flight after a rejected request, want 0", n)
		}
	})
}

// A reply that exceeds the server's maximum payload becomes an error that fits.
func TestReply_FitsTheSmallestServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		for _, most := range []int32{4 << 10, 20 << 10, 64 << 10} {
			s := natstest.Start(t, natstest.With(func(o *server.Options) { o.MaxPayload = most }))
			bus, service := serveOps(t, s.URL(), NewOp[struct{}, string](Op{Name: "read"}, func(context.Context, *Request[struct{}]) (any, error) {
				return map[string]string{"text": strings.Repeat("x", int(most))}, nil
			}))
			if e, err := askOwn(natstest.Connect(t, s.URL()), "read", ""); err != nil || e.Code != wire.TooLarge {
				t.Errorf("of %d bytes: %+v, %v", most, e, err)
			}
			stopServing(t, bus, service)
		}
	})
}

func TestServe_CancelledDuringStartupStopsCleanly(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		p := natstest.StartProxy(t, natstest.Start(t).URL())
		bus, first := serveOps(t, p.URL())
		p.HoldToClient(func([]byte) bool { return true })
		stopped, stop := context.WithCancel(t.Context())
		stop()
		second, err := bus.Serve(stopped, Function{Name: "other", Version: "1.0.0"}, prometheus.NewRegistry())
		p.HoldToClient(nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(bus.Stop(t.Context(), first, second), bus.Close(t.Context())); err != nil {
			t.Error(err)
		}
	})
}
