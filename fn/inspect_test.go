package fn_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

// newInspected returns a function whose op do sets a timer and queues an effect that fails, or deletes
// the record if by is 0.
func newInspected() *fn.Function[counter] {
	f := newCounter("count", func(c *fn.Call, _ *counter, in add) error {
		if in.By == 0 {
			c.Delete()
			return nil
		}
		c.SetTimer("later", time.Duration(in.By)*time.Hour, "add", in)
		c.Effect("mail", in)
		return nil
	})
	fn.Effect(f, "mail", func(context.Context, string, string, add) error { return errors.New("connection refused") })
	fn.Read(f, "peek", "peek", func(_ *fn.Call, c counter, _ none) (counter, error) { return c, nil })
	fn.Private(f, "nightly", func(*fn.Call, *counter, none) error { return nil })
	f.Schedule("every 48h", "nightly", "a@b.org")
	return f
}

func TestInspection_ReaderSeesAFunctionThatIsUpOrDown(t *testing.T) {
	tier.Slow(t)
	withUsers(t, func(t *testing.T, u users) {
		const ip = "10.0.0.7"
		ctx, r := t.Context(), launch(u.world, newInspected(), u.context("function.count")).waitReady()
		operator, _ := u.connect("operator.operator")
		reader, violations := u.connect("reader.reader")
		registry := client.Registry(reader)
		for _, c := range []struct {
			op, key string
			by      int
		}{{"add", ip, 1}, {"add", "gone", 1}, {"add", ip, 1}, {"do", "gone", 0}, {"do", ip, 2}, {"do", "::1", 1}} {
			_, err := client.Call[none](ctx, operator, "count", c.op, c.key, add{c.by})
			must(t, err)
		}
		if got, err := client.Read[counter](ctx, reader, "count", "peek", ip, none{}); err != nil || got.Value != 2 {
			t.Errorf("a read-only op: %+v, %v", got, err)
		}
		trigger(t, u.nc, "count.add.k", "1", `{"by":2000000}`)
		time.Sleep(30 * time.Second)
		s, err := registry.Status(ctx, "count")
		must(t, err)
		if problems := strings.Join(s.Problems, "\n"); s.State != wire.FunctionUnhealthy || s.WaitingEffects != 2 || s.DeadLetters != 1 || s.See != "muster dead show 1" ||
			!strings.HasPrefix(problems, "the effect mail has been pending since ") || !strings.HasSuffix(problems, ", and fails: connection refused") {
			t.Errorf("while it runs: %+v", s)
		}

		r.stop()
		trigger(t, u.nc, "count.add.k", "2", `{"by":1}`)
		time.Sleep(time.Second)
		s, err = registry.Status(ctx, "count")
		must(t, err)
		if s.State != wire.FunctionSilent || s.WaitingTriggers != 1 || s.Bytes == 0 || s.MaxBytes < s.Bytes || len(s.Schedules) != 1 || !s.Schedules[0].Due.After(time.Now()) {
			t.Errorf("while it is down: %+v", s)
		}
		for key, want := range map[string]string{"": "::1 add later,10.0.0.7 add later,a@b.org nightly every 48h", ip: "10.0.0.7 add later", "gone": ""} {
			list, err := registry.Timers(ctx, "count", wire.FunctionTimersQuery{Key: key})
			must(t, err)
			var got []string
			for _, timer := range list.Timers {
				got = append(got, timer.Key+" "+timer.Op+" "+timer.Timer+timer.Schedule)
			}
			if strings.Join(got, ",") != want || list.Waiting != len(got) || !list.Complete {
				t.Errorf("the timers of %q: %+v", key, list)
			}
		}
		h, err := registry.History(ctx, "count", wire.FunctionHistoryQuery{Key: "gone"})
		must(t, err)
		if c := h.Changes; len(c) != 2 || !c[0].Deleted || c[0].Record != nil || string(c[1].Record) != `{"value":1}` || c[1].By == "" || c[1].Revision >= c[0].Revision || h.Discarded {
			t.Errorf("the history: %+v", h)
		}
		if violations.String() != "" {
			t.Error(violations)
		}
	})
}

func TestInspection_HistoryIsPagedAndReportsDiscards(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newInspected())
		w.expect(`"value":1`, "count.add.old", `{"by":1}`)
		for i := range 7 {
			w.expect("value", "count.add.k", `{"by":1}`)
			w.expect("value", "count.add."+key(i), `{"by":1}`)
		}
		// Two of these records do not fit in one reply.
		large := `"` + strings.Repeat("x", int(w.nc.MaxPayload())*2/3) + `"`
		for _, value := range []string{large, large, "junk", strings.Repeat("[", 9999) + strings.Repeat("]", 9999)} {
			_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count.odd", []byte(value))
			must(t, err)
		}
		time.Sleep(5 * time.Second)
		expect := func(key, want string) {
			t.Helper()
			var got string
			for query := (wire.FunctionHistoryQuery{Key: key, Limit: 3}); ; got += "|" {
				page, err := client.Registry(w.nc).History(t.Context(), "count", query)
				must(t, err)
				for _, c := range page.Changes {
					got += fmt.Sprintf("%.1s%s ", strings.TrimPrefix(string(c.Record), `{"value":`), c.Error)
				}
				if page.Discarded {
					got += "discarded"
				}
				if query.Before = page.Next; page.Next == 0 {
					break
				}
			}
			if got != want {
				t.Errorf("%q: got %s, want %s", key, got, want)
			}
		}
		expect("k", "7 6 5 |4 3 2 |1 ")
		expect("odd", `TooLarge CorruptRecord " |" `)
		events, err := w.js.Stream(t.Context(), "MUSTER_FN_count")
		must(t, err)
		must(t, events.Purge(t.Context(), jetstream.WithPurgeSequence(4)))
		expect("k", "7 6 5 |4 3 2 discarded")
		expect("old", "discarded")
		expect("k6", "1 ")
		expect("unknown", "")
	})
}

func TestInspection_FindsTheSoonestOfManyTimers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil)).stop()
		w.storeTimers()
		list, err := client.Registry(w.nc).Timers(t.Context(), "count", wire.FunctionTimersQuery{Limit: 4})
		must(t, err)
		var keys []string
		for _, timer := range list.Timers {
			keys = append(keys, timer.Key+string(timer.Error))
		}
		if !slices.Equal(keys, []string{"unreadableCorruptRecord", "k0", "k150", "k299"}) || list.Waiting != manyTimers+1 || !list.Complete {
			t.Errorf("%+v", list)
		}
	})
}
