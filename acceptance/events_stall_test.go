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

// leaderOf is the server that leads a stream.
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

// A disk that was lost took the buckets and the events stream with it. Who saw them there does not make the stream again before
// its buckets are: the server would look for them only now and then, and hot hives would wait for it.
func TestEventsAreMadeAgainBehindTheirBuckets(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		old := startReplica(t, s.URL(), "declareA")
		js := wantedBucket(t, natstest.Connect(t, s.URL())).js
		for _, stream := range []string{"KV_muster_wanted", "KV_muster_racks", "KV_muster_services", wire.StreamEvents} {
			if err := js.DeleteStream(testContext(t), stream); err != nil {
				t.Fatal(err)
			}
		}
		natstest.Eventually(t, startLimit, "the replica says what the events stream waits for", func() bool {
			return slices.ContainsFunc(old.bus.Checks(testContext(t), []runtime.Function{old.fn}), func(c runtime.Check) bool {
				return c.Name == "stream "+wire.StreamEvents && strings.Contains(c.Detail, "are both missing")
			})
		})
		if _, err := js.Stream(testContext(t), wire.StreamEvents); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("the events stream is there without its buckets: %v", err)
		}
		startReplica(t, s.URL(), "declareB")
		old.waitReady()
	})
}

// No answer is not the answer that a bucket is there: on a busy server it may come too late, and where only declare runs nobody
// would make the other buckets later. Here it never comes, since the replica may not ask.
func TestEventsAreMadeBehindBucketsThatNobodyTellsOf(t *testing.T) {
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
		natstest.Eventually(t, startLimit, "the events stream is made", func() bool { _, err := js.Stream(testContext(t), wire.StreamEvents); return err == nil })
		if _, err := js.Stream(testContext(t), "KV_muster_racks"); err != nil {
			t.Errorf("the events stream is there, and a bucket that it takes is not: %v", err)
		}
		// The server creates its source consumers shortly. One created during shutdown would stop fake time.
		<-time.After(5 * time.Second)
	})
}
