package acceptance

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// leaderOf returns the server that leads a stream.
func leaderOf(t testing.TB, nc *nats.Conn, stream string) (name string) {
	t.Helper()
	natstest.Eventually(t, recoveryLimit, fmt.Sprintf("%s has a leader", stream), func() bool {
		var info struct {
			Cluster struct{ Leader string }
		}
		m, err := nc.Request(wire.APIStreamInfo(stream), nil, 2*time.Second)
		if err != nil || json.Unmarshal(m.Data, &info) != nil {
			return false
		}
		name = info.Cluster.Leader
		return name != ""
	})
	return name
}

// The buckets and the events stream are lost, as with a disk. A running replica must not recreate
// the stream before its source buckets exist, because the server retries missing sources only
// occasionally, and frequently changed hives would stall meanwhile.
func TestEventsStreamIsRecreatedAfterItsBuckets(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		old := startReplica(t, s.URL(), "declareA")
		js := wantedBucket(t, natstest.Connect(t, s.URL())).js
		for _, stream := range []string{"KV_muster_wanted", "KV_muster_racks", "KV_muster_services", wire.StreamEvents} {
			if err := js.DeleteStream(testContext(t), stream); err != nil {
				t.Fatal(err)
			}
		}
		natstest.Eventually(t, startLimit, "the replica reports what the events stream waits for", func() bool {
			return slices.ContainsFunc(old.bus.Checks(testContext(t), []runtime.Function{old.fn}), func(c runtime.Check) bool {
				return c.Name == "stream "+wire.StreamEvents && strings.Contains(c.Detail, "are both missing")
			})
		})
		if _, err := js.Stream(testContext(t), wire.StreamEvents); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("the events stream exists without its buckets: %v", err)
		}
		startReplica(t, s.URL(), "declareB")
		old.waitReady()
	})
}

// A missing reply does not prove that a bucket exists. A busy server may reply too late, and if
// only declare runs, no other function creates the bucket later. Here the request is not permitted,
// so it never gets a reply.
func TestEventsStreamIsCreatedAfterUnverifiedBuckets(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t, natstest.With(func(o *server.Options) {
			o.Users = []*server.User{
				{Username: "operator", Password: "o"},
				{Username: "replica", Password: "r", Permissions: &server.Permissions{
					Publish: &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.INFO.KV_muster_racks"}},
				}},
			}
		}))
		connectReplica(t, strings.Replace(s.URL(), "nats://", "nats://replica:r@", 1), "declare")
		js, err := jetstream.New(natstest.Connect(t, s.URL(), nats.UserInfo("operator", "o")))
		if err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "the events stream is created", func() bool { _, err := js.Stream(testContext(t), wire.StreamEvents); return err == nil })
		if _, err := js.Stream(testContext(t), "KV_muster_racks"); err != nil {
			t.Errorf("the events stream exists, but one of its source buckets does not: %v", err)
		}
		// The server creates its source consumers shortly. One created during shutdown would stop fake time.
		<-time.After(5 * time.Second)
	})
}
