package runtime_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// The client library rejects an oversized message and keeps the connection open.
func TestAssumeTooLargeIsNotSent(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc := natstest.Connect(t, natstest.Start(t, natstest.MaxPayload(4096)).URL())
		if nc.MaxPayload() != 4096 {
			t.Errorf("the client's maximum payload is %d, want 4096", nc.MaxPayload())
		}
		large := nats.NewMsg("subject")
		large.Data = make([]byte, 4000)
		large.Header.Set("X-Test", strings.Repeat("h", 200)) // headers count
		if err := nc.PublishMsg(large); !errors.Is(err, nats.ErrMaxPayload) {
			t.Errorf("publish: %v", err)
		}
		if _, err := nc.RequestMsgWithContext(within(t), large); !errors.Is(err, nats.ErrMaxPayload) {
			t.Errorf("request: %v", err)
		}
		if err := nc.FlushTimeout(limit); err != nil || nc.Reconnects != 0 {
			t.Errorf("afterwards: %v, %d reconnects", err, nc.Reconnects)
		}
	})
}

// An overlong key makes the server close the connection, so names are validated before they are
// sent.
func TestAssumeLongKeyEndsTheConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc := natstest.Connect(t, natstest.Start(t).URL(), nats.NoReconnect())
		if err := nc.Publish(wire.KeySubject("bucket", strings.Repeat("k", 4<<10)), nil); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, limit, "the server closes the connection", nc.IsClosed)
	})
}

// The protocol separates fields with spaces, so a space in a key changes the reply subject.
func TestAssumeSpaceInAKeyIsNotAnswered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if m, err := r.nc.RequestMsgWithContext(ctx, r.message("a b", "1")); err == nil {
			t.Errorf("the write got a reply: %s", m.Data)
		}
	})
}

// With Muster's connection options, a publish fails immediately while disconnected and is not
// buffered.
func TestAssumeNotConnectedFailsAtOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		nc := connect(t, node.URL(), 1).Conn()
		natstest.Eventually(t, limit, "connected", nc.IsConnected)
		node.Stop()
		natstest.Eventually(t, limit, "not connected", func() bool { return !nc.IsConnected() })
		began := time.Now()
		if err := nc.Publish("subject", nil); !errors.Is(err, nats.ErrReconnectBufExceeded) {
			t.Errorf("publish: %v", err)
		}
		if _, err := nc.RequestWithContext(within(t), "subject", nil); !errors.Is(err, nats.ErrReconnectBufExceeded) {
			t.Errorf("request: %v", err)
		}
		wantWithin(t, began, 0, "the failure")
	})
}

// A reconnect does not restore a subscription that is draining. The client forgets it once it is drained, so
// it would drop the subscription's share of a queue group's requests until the next reconnect. The preferred
// writer drains subscriptions whenever it adjusts their number. nats.go before 1.56 restores them.
func TestAssumeReconnectDropsDrainingSubscriptions(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.StartOne(t)
		nc := connect(t, node.URL(), 1).Conn()
		natstest.Eventually(t, limit, "connected", nc.IsConnected)
		sub, err := nc.ChanQueueSubscribe("subject", "group", make(chan *nats.Msg, 1))
		if err != nil {
			t.Fatal(err)
		}
		node.Stop()
		natstest.Eventually(t, limit, "not connected", func() bool { return !nc.IsConnected() })
		if err := sub.Drain(); err != nil {
			t.Fatal(err)
		}
		node.Up()
		natstest.Eventually(t, 2*limit, "connected and drained", func() bool { return nc.IsConnected() && !sub.IsValid() })
		if _, err := nc.Request("subject", nil, limit); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("want no responders, got %v", err)
		}
	})
}

// When JetStream is disabled on a running server, a publish gets "no responders" and API requests
// get no reply.
func TestAssumeJetStreamVanishes(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.StartOne(t) // a cluster without JetStream fails differently
		r := newRawBucket(t, node.URL(), 1)
		node.DisableJetStream()
		if _, err := r.nc.RequestMsgWithContext(within(t), r.message("key", "1")); !errors.Is(err, nats.ErrNoResponders) {
			t.Errorf("publish: %v", err)
		}
		for _, subject := range []string{wire.APIStreamInfo(wire.BucketStream(testBucket.Name)), wire.APIMessageGet(wire.BucketStream(testBucket.Name))} {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			m, err := r.nc.RequestWithContext(ctx, subject, nil)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: %v, %v", subject, m, err)
			}
		}
	})
}

// A requester with its own inbox receives "no responders" as a message with a status and no body.
func TestAssumeNoRespondersIsAStatus(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		nc := natstest.Connect(t, natstest.Start(t).URL())
		sub, err := nc.SubscribeSync(nc.NewInbox())
		if err != nil {
			t.Fatal(err)
		}
		if err := nc.PublishRequest("unserved", sub.Subject, nil); err != nil {
			t.Fatal(err)
		}
		m, err := sub.NextMsgWithContext(within(t))
		if !errors.Is(err, nats.ErrNoResponders) && (err != nil || m.Header.Get("Status") != "503" || len(m.Data) != 0) {
			t.Errorf("got %v, %v", m, err)
		}
		received := make(chan *nats.Msg, 1)
		async, err := nc.Subscribe(nc.NewInbox(), func(m *nats.Msg) { received <- m })
		if err != nil {
			t.Fatal(err)
		}
		if err := nc.PublishRequest("unserved", async.Subject, nil); err != nil {
			t.Fatal(err)
		}
		select {
		case m := <-received:
			if m.Header.Get("Status") != "503" || len(m.Data) != 0 {
				t.Errorf("got %v, %q", m.Header, m.Data)
			}
		case <-time.After(limit):
			t.Error("no status message arrived")
		}
	})
}

// A denied publish gets no reply. The connection receives an error whose text names the subject.
func TestAssumeDeniedPublishNamesItsSubject(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.With(func(o *server.Options) {
			o.Users = []*server.User{{Username: "u", Password: "p", Permissions: &server.Permissions{
				Publish: &server.SubjectPermission{Deny: []string{"denied.>"}},
			}}}
		}))
		errs := make(chan error, 1)
		nc := natstest.Connect(t, node.URL(), nats.UserInfo("u", "p"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { errs <- err }))
		if err := nc.Publish("denied.subject", nil); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-errs:
			if !errors.Is(err, nats.ErrPermissionViolation) || !strings.Contains(err.Error(), `Publish to "denied.subject"`) {
				t.Errorf("the error handler got %v", err)
			}
		case <-time.After(limit):
			t.Error("the error handler was not called")
		}
	})
}
