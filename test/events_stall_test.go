package test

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

// The server that leads both the declarations and the events is killed. By themselves the events would wait half a minute
// for an answer of the dead; the replicas see that they stand still, and have them begin anew.
func TestEventsGoOnWhenTheirServerIsKilled(t *testing.T) {
	t.Parallel()
	servers := startServers(t, 3)
	url := urlOf(servers)
	for range 2 {
		serveProcess(t, url, "declare", "--replicas", "3")
	}
	nc := natstest.Connect(t, url)
	heard, err := nc.SubscribeSync("muster.event.hive.*")
	if err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, startLimit, "a write is stored", func() bool { // three processes sync it
		return succeeds(nc, "muster.declare.set.before.a", state("up"))
	})
	if _, err := heard.NextMsg(startLimit); err != nil {
		t.Fatalf("no event: %v", err)
	}
	leader := ""
	natstest.Eventually(t, wholeLimit, "one server leads both", func() bool {
		leader = leaderOf(t, nc, wire.StreamEvents)
		if leader == leaderOf(t, nc, "KV_muster_wanted") {
			return true
		}
		_, _ = nc.Request("$JS.API.STREAM.LEADER.STEPDOWN.KV_muster_wanted", nil, time.Second)
		return false
	})
	for _, s := range servers {
		if s.name == leader {
			s.kill()
		}
	}
	killed := time.Now()
	var written time.Time
	natstest.Eventually(t, wholeLimit, "writes work again", func() bool {
		a, err := try(nc, time.Second, "muster.declare.set.after.a", state("up"))
		written = time.Now()
		return err == nil && a.failure == nil
	})
	var m *nats.Msg
	natstest.Eventually(t, 25*time.Second, "the event of a write after the kill", func() bool {
		m, err = heard.NextMsg(100 * time.Millisecond)
		return err == nil && m.Subject == "muster.event.hive.after"
	})
	t.Logf("written %v after the kill, its event %v after that", written.Sub(killed).Round(time.Millisecond), time.Since(written).Round(time.Millisecond))
}

// leaderOf is the server that leads a stream.
func leaderOf(t testing.TB, nc *nats.Conn, stream string) (name string) {
	t.Helper()
	natstest.Eventually(t, wholeLimit, fmt.Sprintf("%s has a leader", stream), func() bool {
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
		js := wanted(t, natstest.Connect(t, s.URL())).js
		for _, stream := range []string{"KV_muster_wanted", "KV_muster_racks", "KV_muster_services", wire.StreamEvents} {
			if err := js.DeleteStream(ctx(t), stream); err != nil {
				t.Fatal(err)
			}
		}
		natstest.Eventually(t, startLimit, "the replica says what the events stream waits for", func() bool {
			return slices.ContainsFunc(old.bus.Checks(ctx(t), []runtime.Function{old.fn}), func(c runtime.Check) bool {
				return c.Name == "stream "+wire.StreamEvents && strings.Contains(c.Detail, "so is bucket")
			})
		})
		if _, err := js.Stream(ctx(t), wire.StreamEvents); !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("the events stream is there without its buckets: %v", err)
		}
		startReplica(t, s.URL(), "declareB")
		old.ready()
	})
}

// No answer is not the answer that a bucket is there: on a busy server it may come too late, and where only declare runs nobody
// would make the other buckets later. Here it never comes, since the replica may not ask.
func TestEventsAreMadeBehindBucketsThatNobodyTellsOf(t *testing.T) {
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
	natstest.Eventually(t, startLimit, "the events stream is made", func() bool { _, err := js.Stream(ctx(t), wire.StreamEvents); return err == nil })
	if _, err := js.Stream(ctx(t), "KV_muster_racks"); err != nil {
		t.Errorf("the events stream is there, and a bucket that it takes is not: %v", err)
	}
}
