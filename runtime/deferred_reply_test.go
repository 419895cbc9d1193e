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

// An answer that is ready while the replica has no link reaches a caller who has one.
func TestAnswersWaitForALink(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		line := natstest.StartProxy(t, s.URL())
		came, cut := make(chan struct{}, 2), make(chan struct{})
		op := func(name string, reply any, err error) Op {
			return NewOp[struct{}, struct{}](Op{Name: name}, func(context.Context, *Request[struct{}]) (any, error) {
				came <- struct{}{}
				<-cut
				return reply, err
			})
		}
		bus, service := serveOps(t, line.URL(), op("good", map[string]string{"message": "done"}, nil), op("bad", nil, wire.Errorf(wire.Contended, "others")))
		defer stopServing(t, bus, service)
		nc := natstest.Connect(t, s.URL())
		answers := map[string]chan string{"good": make(chan string, 1), "bad": make(chan string, 1)}
		for name, answer := range answers {
			go func() {
				var said struct{ Message string }
				msg := nats.NewMsg(wire.Subject("own", name))
				msg.Header.Set(wire.HeaderTimeout, "30s")
				reply, err := nc.RequestMsg(msg, 30*time.Second)
				if err == nil {
					err = json.Unmarshal(reply.Data, &said)
				}
				if err != nil {
					said.Message = err.Error()
				}
				answer <- said.Message
			}()
		}
		<-came
		<-came
		line.Cut()
		natstest.Eventually(t, reconnectLimit, "the replica sees that", func() bool { return !bus.link.NC.IsConnected() })
		close(cut)
		natstest.Eventually(t, reconnectLimit, "both answers are ready", func() bool {
			bus.deferred.mu.Lock()
			defer bus.deferred.mu.Unlock()
			return len(bus.deferred.pending) == 2
		})
		line.Heal()
		for name, want := range map[string]string{"good": "done", "bad": "others"} {
			if got := <-answers[name]; got != want {
				t.Errorf("%s: %q", name, got)
			}
		}
	})
}

const reconnectLimit = 20 * time.Second
