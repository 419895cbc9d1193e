package runtime

import (
	"context"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// A replica may have reconnected by the time it drops its extra subscriptions. The server then keeps
// sending requests to them until it has read that they ended.
func TestDroppedSubscriptionsLoseNoRequest(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		proxy := natstest.StartProxy(t, s.URL())
		op := NewOp[struct{}, struct{}](Op{Name: "set", Changes: true}, func(context.Context, *Request[struct{}]) (any, error) { return struct{}{}, nil })
		bus, service := serveOps(t, proxy.URL(), op)
		defer stopServing(t, bus, service)
		e := newExtraSubscriptions(service)
		bus.link.Work.Go(e.dispatch)
		for !e.adjust(300) {
			time.Sleep(adjustInterval)
		}
		nc := natstest.Connect(t, s.URL())
		replies, err := nc.SubscribeSync(nc.NewInbox())
		if err != nil || bus.Conn().Flush() != nil {
			t.Fatal("cannot subscribe", err)
		}

		proxy.Blackhole(true)
		e.dropAll()
		const requests = 20
		for range requests {
			if err := nc.PublishRequest(wire.Subject("own", "set"), replies.Subject, nil); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(100 * time.Millisecond)
		proxy.Blackhole(false)
		for i := range requests {
			if _, err := replies.NextMsg(10 * time.Second); err != nil {
				t.Fatalf("%d of %d requests got a reply", i, requests)
			}
		}
	})
}
