package fn_test

import (
	"context"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"muster/client"
	"muster/fn"
	"muster/internal/dial"
	"muster/runtime/natstest"
	"muster/wire"
)

// The backup is a copy of the server's store. Each key of the function gets its effect from another
// kind of work.
func TestWorkThatIsRepeatedAfterARestoreKeepsItsIDs(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		server, backup := natstest.StartOne(t), t.TempDir()
		// serve runs the function during work, and returns the ids of its effects, by key.
		serve := func(work func(w *world)) map[string]string {
			var mu sync.Mutex
			ids := map[string]string{}
			f := newCounter("count", func(c *fn.Call, _ *counter, _ add) error { c.SetTimer("t", time.Hour, "first", nil); return nil })
			charge := func(c *fn.Call, _ *counter, _ none) error { c.Effect("charge", nil); return nil }
			fn.Private(f, "first", func(c *fn.Call, _ *counter, _ none) error { c.Send("count.second", nil, c.Key); return nil })
			fn.Private(f, "second", charge)
			fn.Change(f, "buy", "", func(c *fn.Call, r *counter, in none) (none, error) { return in, charge(c, r, in) })
			fn.Effect(f, "charge", func(_ context.Context, id, key string, _ none) error {
				mu.Lock()
				defer mu.Unlock()
				ids[key] = id
				return nil
			})
			f.Schedule("every 1h", "second", "tick")
			w := newWorld(t, server, natstest.Connect(t, server.URL()))
			stop := w.serveBuiltIn(dial.Flags{NATS: server.URL()})
			r := start(w, f)
			work(w)
			time.Sleep(5 * time.Second)
			r.stop()
			stop()
			w.nc.Close()
			server.Stop()
			return ids
		}
		buy := func(w *world) {
			trigger(t, w.nc, "count.buy.trigger", "1", "{}")
			w.expect("{}", "count.buy.request", "{}", wire.HeaderRequestID, "1")
		}
		restore := func(from string) {
			must(t, os.RemoveAll(server.Store()))
			must(t, os.CopyFS(server.Store(), os.DirFS(from)))
			server.Up()
		}

		time.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour + time.Minute)))
		serve(func(w *world) { w.expect("{}", "count.do.timer", by(1)) })
		must(t, os.CopyFS(backup, os.DirFS(server.Store())))
		time.Sleep(time.Hour)
		server.Up()
		first := serve(buy)
		restore(backup)
		second := serve(func(w *world) {
			buy(w)
			time.Sleep(time.Second)
			// No key has had a record, so nothing was deleted.
			if page, err := client.Registry(w.nc).History(t.Context(), "count", wire.FunctionHistoryQuery{}); err != nil || len(page.Changes) > 0 {
				t.Errorf("the history is %+v, %v", page, err)
			}
		})
		if len(slices.Compact(slices.Sorted(maps.Values(first)))) != 4 || len(second) != 4 {
			t.Fatalf("the effects were %v, and %v after the restore", first, second)
		}
		for key, id := range first {
			if isSame := second[key] == id; isSame != (key != "request") {
				t.Errorf("the effect of the %s had the ids %s and %s", key, id, second[key])
			}
		}

		// A tick that is due by now is new, although it runs together with the one that is repeated.
		time.Sleep(time.Hour)
		restore(backup)
		if later := serve(func(*world) {})["tick"]; later == "" || later == first["tick"] {
			t.Errorf("the effect of a later tick has the id %q", later)
		}

		// The ids depend on a secret, so nobody can compute them from the trigger.
		restore(t.TempDir())
		if other := serve(buy)["trigger"]; other == "" || other == first["trigger"] {
			t.Errorf("in another installation, the trigger's effect has the id %q", other)
		}
	})
}
