package runtime

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// A reply that is ready while the replica is disconnected reaches the caller after the reconnect.
func TestRepliesAreDeferredWhileDisconnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		proxy := natstest.StartProxy(t, s.URL())
		started, cut := make(chan struct{}, 2), make(chan struct{})
		op := func(name string, reply any, err error) Op {
			return NewOp[struct{}, struct{}](Op{Name: name}, func(context.Context, *Request[struct{}]) (any, error) {
				started <- struct{}{}
				<-cut
				return reply, err
			})
		}
		bus, service := serveOps(t, proxy.URL(), op("good", map[string]string{"message": "done"}, nil), op("bad", nil, wire.Errorf(wire.Contended, "others")))
		defer stopServing(t, bus, service)
		nc := natstest.Connect(t, s.URL())
		replies := map[string]chan string{"good": make(chan string, 1), "bad": make(chan string, 1)}
		for name, result := range replies {
			go func() {
				var body struct{ Message string }
				msg := nats.NewMsg(wire.Subject("own", name))
				msg.Header.Set(wire.HeaderTimeout, "30s")
				reply, err := nc.RequestMsg(msg, 30*time.Second)
				if err == nil {
					err = json.Unmarshal(reply.Data, &body)
				}
				if err != nil {
					body.Message = err.Error()
				}
				result <- body.Message
			}()
		}
		<-started
		<-started
		proxy.Cut()
		natstest.Eventually(t, reconnectLimit, "the replica is disconnected", func() bool { return !bus.link.NC.IsConnected() })
		close(cut)
		natstest.Eventually(t, reconnectLimit, "both replies are ready", func() bool {
			bus.deferred.mu.Lock()
			defer bus.deferred.mu.Unlock()
			return len(bus.deferred.pending) == 2
		})
		proxy.Heal()
		for name, want := range map[string]string{"good": "done", "bad": "others"} {
			if got := <-replies[name]; got != want {
				t.Errorf("%s: %q", name, got)
			}
		}
	})
}

const reconnectLimit = 20 * time.Second
