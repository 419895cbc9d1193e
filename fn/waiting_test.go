package fn_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/wire"
)

func (w *world) inspect(function string) *wire.FunctionStatus {
	w.t.Helper()
	s, err := client.Registry(w.nc).Status(w.t.Context(), function)
	must(w.t, err)
	return s
}

// expectWaiting checks the rows of waiting work of the function work.
func (w *world) expectWaiting(want string) *wire.FunctionStatus {
	w.t.Helper()
	s := w.inspect("work")

	var rows []string
	for _, row := range s.Waiting {
		rows = append(rows, strings.TrimSpace(fmt.Sprintf("%d %s %s", row.Count, row.Kind, row.To)))
	}
	if got := strings.Join(rows, ", "); got != want {
		w.t.Fatalf("waiting: %q, want %q; problems: %q", got, want, s.Problems)
	}
	return s
}

func TestStatusShowsWhatWaitsWhileAFunctionIsUpOrDown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newPausable()
		f.isBlocked.Store(true)
		r, began := start(w, f.Function), time.Now()

		w.queue("work.fetch.a", burst{N: 3, To: failingOrigin})
		w.queue("work.fetch.b", burst{N: 2, To: healthyOrigin})
		w.queue("work.send.c", burst{N: 2, Op: "work.note"})
		w.expect("{}", "work.remind.d", `{"op":"note","n":0}`)
		trigger(t, w.nc, "work.note.e", "1", `{"n":0}`)
		time.Sleep(12 * time.Second)

		check := func() {
			t.Helper()
			s := w.expectWaiting("1 sends, 2 results, 3 fetches http://failing.test, 1 triggers, 1 timers")
			if s.WaitingTriggers != 4 || s.WaitingEffects != 3 || s.Uncounted != nil || !strings.Contains(s.Waiting[2].Cause, "503") {
				t.Errorf("%+v", s)
			}
			for _, row := range s.Waiting {
				if row.Since.Sub(began).Abs() > 3*time.Second || row.Stalled {
					t.Errorf("%+v began at %v", row, began)
				}
			}
		}
		check()
		r.kill()
		time.Sleep(11 * time.Second)
		check()

		f.isBlocked.Store(false)
		f.isRepaired.Store(true)
		r = start(w, f.Function)
		w.eventually("nothing waits", func() bool { return len(w.inspect("work").Waiting) == 0 })

		_, metrics := r.get("/metrics")
		for kind, n := range map[string]int{"sends": 1, "results": 5, "fetches": 3, "timers": 1} {
			if want := fmt.Sprintf("muster_finished_work_total{function=\"work\",kind=%q} %d\n", kind, n); !strings.Contains(metrics, want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	})
}

func TestStatusSaysWhatItCannotCount(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newWorker("work").Function)
		w.queue("work.fetch.a", burst{N: 1200, To: silentOrigin})
		time.Sleep(4 * time.Second)
		r.kill()
		time.Sleep(11 * time.Second)
		w.putSend("late", 1, "count")

		s := w.expectWaiting("1 sends, 1200 fetches http://silent.test")
		if !strings.Contains(fmt.Sprint(s.Uncounted), "last counted its sends and fetches at ") {
			t.Errorf("with an expired lease: %q", s.Uncounted)
		}

		w.putKey("_lease.work", `{"holder":"a","waiting":[{"kind":"sends","count":7}],"counted_to":"2020-01-01T00:00:00Z"}`)
		s = w.expectWaiting("7 sends")
		if !strings.Contains(fmt.Sprint(s.Uncounted), "only up to 2020-01-01T00:00:00Z") {
			t.Errorf("with a holder that is behind: %q", s.Uncounted)
		}

		w.putKey("_lease.work", "junk")
		s = w.inspect("work")
		if s.WaitingEffects < 1000 || !strings.Contains(fmt.Sprint(s.Uncounted), "only the oldest were read") {
			t.Errorf("without a lease: %+v", s)
		}
	})
}

// putKey replaces a key of the function work.
func (w *world) putKey(key, value string) {
	w.t.Helper()
	_, err := w.js.PublishMsg(w.t.Context(), message("$KV.muster_fn_work."+key, value, wire.HeaderRollup, wire.RollupSubject))
	must(w.t, err)
}

func (w *world) putSend(segment string, n int, op string) {
	const format = `{"id":"%s%d","queue":"work","op":%q,"keys":["k%[2]d"],"body":{"n":0},"created":%[4]q}`
	w.putKey(fmt.Sprintf("_work.%s.%d", segment, n), fmt.Sprintf(format, segment, n, op, time.Now().Format(time.RFC3339)))
}

func TestStalledWorkIsUnhealthyAlthoughItsReplicaReportsNoProblem(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		report := func() { w.expect("{", "registry.report.work", `{"replica":"r-level5","version":"1.0.0","new":true}`) }
		report()
		trigger(t, w.nc, "work.count.k", "1", `{}`)
		if s := w.status("work"); s.State() != wire.FunctionHealthy {
			t.Errorf("at first: %+v", s)
		}

		time.Sleep(121 * time.Second)
		report()
		if s := w.status("work"); s.State() != wire.FunctionUnhealthy || !strings.HasPrefix(s.Problems[0], "work has stalled: triggers (1), waiting since ") {
			t.Errorf("later: %+v", s)
		}
	})
}

func TestAdviceForAFullBucketFitsWhatFillsIt(t *testing.T) {
	for format, want := range map[string]string{
		"k%d":              "records take the most; delete records",
		"hot":              "old revisions take the most",
		"_req.count.k.=%d": "idempotency records take the most",
		"_work.a.%d":       "waiting work takes the most",
		"_timer.k.t%d":     "timers take the most",
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.startWorkerWithQuota(newWorker("work"), 1_000_000).stop()
			for i := range 85 {
				key := strings.ReplaceAll(format, "%d", fmt.Sprint(i))
				_, err := w.js.Publish(t.Context(), "$KV.muster_fn_work."+key, make([]byte, 10_000))
				must(t, err)
			}

			s := w.inspect("work")
			if !strings.Contains(fmt.Sprint(s.Problems), "%; "+want) || s.StorageUse[0].Bytes < 800_000 {
				t.Errorf("%s: %q, %v", format, s.Problems, s.StorageUse)
			}
		})
	}
}
