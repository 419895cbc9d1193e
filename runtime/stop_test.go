package runtime_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// A request whose timeout exceeds the shutdown timeout ends early, and its caller still gets a reply.
func TestStop_RepliesToRequestsThatOutlastTheShutdown(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		bus := connect(t, node.URL(), 1)
		begun := make(chan struct{})
		op := runtime.NewOp[struct{}, struct{}](runtime.Op{Name: "wait"}, func(ctx context.Context, _ *runtime.Request[struct{}]) (any, error) {
			close(begun)
			<-ctx.Done()
			if ctx.Err() != context.DeadlineExceeded {
				t.Errorf("the handler's context ended with %v", ctx.Err())
			}
			return nil, wire.Errorf(wire.DeadlineExceeded, "ask again").With("outcome", wire.Recorded)
		})
		svc, err := bus.Serve(t.Context(), runtime.Function{Name: "slow", Version: "1.0.0", Ops: []runtime.Op{op}}, prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		answered := make(chan *nats.Msg, 1)
		nc := natstest.Connect(t, node.URL())
		go func() {
			m, err := nc.RequestMsg(&nats.Msg{Subject: "muster.slow.wait", Header: nats.Header{wire.HeaderTimeout: {"60s"}}}, limit)
			if err != nil {
				t.Error(err)
			}
			answered <- m
		}()
		<-begun
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		must(t, bus.Stop(ctx, svc))
		var body wire.ErrorBody
		if m := <-answered; m == nil || json.Unmarshal(m.Data, &body) != nil || body.Code != wire.DeadlineExceeded || body.Details["outcome"] != wire.Recorded {
			t.Errorf("the reply is %+v", body)
		}
	})
}
