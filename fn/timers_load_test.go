package fn_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/dial"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// manyTimers is enough for several pages at a max_payload of 16 KiB.
const manyTimers = 300

// storeTimers stores manyTimers timers of the stopped function "count". Those of the records k0, k150
// and k299 add 1 in 10 s, and the others are due in a day. It also stores a cancelled timer and an
// unreadable one.
func (w *world) storeTimers() {
	store := func(key, value string, header nats.Header) {
		subject := "$KV.muster_fn_count._timer." + key + "." + strings.Repeat("t", 64)
		_, err := w.js.PublishMsg(w.t.Context(), &nats.Msg{Subject: subject, Data: []byte(value), Header: header})
		must(w.t, err)
	}
	timer := func(id int, delay time.Duration) string {
		return fmt.Sprintf(`{"id":"%d","due":%q,"op":"add","body":{"by":1}}`, id, time.Now().Add(delay).Format(time.RFC3339Nano))
	}
	store("cancelled", timer(-1, 0), nil)
	store("cancelled", "", nats.Header{wire.HeaderKVOperation: {wire.KVPurge}})
	store("unreadable", "junk", nil)
	for i := range manyTimers {
		if i%150 == 0 || i == manyTimers-1 {
			store(key(i), timer(i, 10*time.Second), nil)
		} else {
			store(key(i), timer(i, 24*time.Hour), nil)
		}
	}
}

func TestReplicaLoadsAllTimersWhateverTheRegistryDoes(t *testing.T) {
	tier.Slow(t)
	const config = `jetstream: {}, max_payload: 16384, no_auth_user: any
		authorization: {users: [{user: any}, {user: old, password: old, permissions: {publish: {deny: "$JS.API.CONSUMER.CREATE.KV_muster_fn_count.>"}}}]}`
	replies := func(bodies ...string) func(*world) { // to consecutive requests; "" is no reply
		return func(w *world) {
			_, err := w.nc.Subscribe(custom.EventsSubject("count", "count"), func(m *nats.Msg) {
				if !bytes.Contains(m.Data, []byte("timers_after")) { // it asks for the level
					must(w.t, m.Respond([]byte("{}")))
					return
				}
				if len(bodies) > 0 && bodies[0] != "" {
					must(w.t, m.Respond([]byte(bodies[0])))
				}
				bodies = bodies[min(1, len(bodies)):]
			})
			must(w.t, err)
			must(w.t, w.nc.Flush())
		}
	}
	firstPage := fmt.Sprintf(`{"timers":{"changes":[{"key":"_timer.unreadable.%s"}],"last":3}}`, strings.Repeat("t", 64))
	for name, c := range map[string]struct {
		registry func(w *world)
		fast     bool // the replica gets most timers from the registry
		stall    time.Duration
	}{
		"works": {registry: func(w *world) { w.serveBuiltIn(dial.Flags{NATS: w.server.URL()}) }, fast: true},
		"has an older user": {registry: func(w *world) {
			w.serveBuiltIn(dial.Flags{NATS: strings.Replace(w.server.URL(), "//", "//old:old@", 1)})
		}},
		"is down":               {registry: func(*world) {}},
		"ignores the new field": {registry: replies(`{"cursor":{},"events":[]}`)},
		"hangs after one page":  {registry: replies(firstPage, ""), stall: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				file := filepath.Join(t.TempDir(), "server.conf")
				must(t, os.WriteFile(file, []byte(config), 0o600))
				server := natstest.StartConfig(t, file)
				w := newWorld(t, server, natstest.Connect(t, server.URL()))
				stop := w.serveBuiltIn(dial.Flags{NATS: server.URL()})
				start(w, newScheduler(nil)).stop()
				stop()
				c.registry(w)
				w.storeTimers()

				var reads atomic.Int32
				_, err := w.nc.Subscribe(wire.APIMessageGet("KV_muster_fn_count"), func(m *nats.Msg) {
					if bytes.Contains(m.Data, []byte(custom.TimerKeys)) {
						reads.Add(1)
					}
				})
				must(t, err)
				began, r := time.Now(), launch(w, newScheduler(nil), "")
				w.eventually("the timers are loaded", func() bool {
					_, body := r.get("/readyz")
					return strings.Contains(body, "timers") && !strings.Contains(body, "still loading")
				})
				if took := time.Since(began); took > c.stall+time.Second || c.fast != (reads.Load() < manyTimers/2) {
					t.Errorf("loading took %v and %d reads", took, reads.Load())
				}
				_, metrics := r.get("/metrics") // the unreadable timer may be gone already
				if !strings.Contains(metrics, `muster_timers{function="count"} 300`) && !strings.Contains(metrics, `muster_timers{function="count"} 301`) {
					t.Errorf("timers are missing:\n%s", metrics)
				}
				time.Sleep(11 * time.Second)
				for _, i := range []int{0, 150, manyTimers - 1} {
					w.expect(`"value":1}`, "count.view."+key(i), "")
				}
				w.expect("RecordNotFound", "count.view.cancelled", "")
				w.awaitDeadLetter("count_jobs.unreadable_entry.for.4", wire.CorruptRecord, "_timer.unreadable")
			})
		})
	}
}

func TestFunctionGetsOnlyItsOwnTimers(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		for _, name := range []string{"count", "relay"} {
			launch(u.world, newCounter(name, nil), u.context("function."+name)).waitReady().stop()
			_, err := u.js.Publish(t.Context(), "$KV.muster_fn_"+name+"._timer."+name+".t", []byte(`{"due":"2100-01-01T00:00:00Z"}`))
			must(t, err)
		}
		nc, _ := u.connect("function.relay")
		for _, kind := range []string{"relay", "count"} { // relay may read the events of count
			var page custom.EventPage
			reply := request(t, nc, "registry.events.relay."+kind, `{"timers_after":0}`)
			if must(t, json.Unmarshal([]byte(reply), &page)); len(page.Timers.Changes) != 1 || page.Timers.Changes[0].Key != "_timer.relay.t" {
				t.Errorf("with the kind %s: %s", kind, reply)
			}
		}
		u.checkDenied("function.relay", "muster.registry.events.count.count", "muster.registry.events.count.relay", "$JS.API.CONSUMER.MSG.NEXT.KV_muster_fn_count.c")
	})
}
