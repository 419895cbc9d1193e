package fn_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/fn"
	"muster/internal/custom"
	"muster/internal/dial"
	"muster/internal/reserve"
	"muster/runtime/natstest"
	"muster/wire"
)

type note struct {
	Count int    `json:"count"`
	Text  string `json:"text"`
}

type noteSize struct {
	Bytes int `json:"bytes"`
}

// newNotes returns a function whose records have any size. Its op remind writes 100 bytes a minute later.
func newNotes(name string) *fn.Function[note] {
	f := fn.New[note](name, "key")
	fn.Change(f, "write", "write", func(_ *fn.Call, r *note, in noteSize) (none, error) {
		r.Count, r.Text = r.Count+1, strings.Repeat("x", in.Bytes)
		return none{}, nil
	})
	fn.Change(f, "remind", "remind", func(c *fn.Call, _ *note, _ none) (none, error) {
		c.SetTimer("later", time.Minute, "write", noteSize{100})
		return none{}, nil
	})
	fn.Change(f, "delete", "delete", func(c *fn.Call, _ *note, _ none) (none, error) {
		c.Delete()
		return none{}, nil
	})
	return f
}

func ofSize(bytes int) string { return fmt.Sprintf(`{"bytes":%d}`, bytes) }

const notesBucket, notesEvents = "KV_muster_fn_notes", "MUSTER_FN_notes"

func (w *world) streamInfo(name string) *jetstream.StreamInfo {
	w.t.Helper()
	s, err := w.js.Stream(w.t.Context(), name)
	must(w.t, err)
	return s.CachedInfo()
}

func (w *world) usage(stream string) reserve.Usage { return reserve.UsageOf(w.streamInfo(stream)) }

func (w *world) revisions(key string) int {
	return len(w.messages(notesBucket, "$KV.muster_fn_notes."+key))
}

// writeAll writes each of the keys from first up to end, with 16 callers, and expects no error.
func (w *world) writeAll(first, end, bytes int) {
	var callers sync.WaitGroup
	for caller := range 16 {
		callers.Go(func() {
			for k := first + caller; k < end && !w.t.Failed(); k += 16 {
				if got := request(w.t, w.nc, "notes.write."+key(k), ofSize(bytes)); got != "{}" {
					w.t.Errorf("%s: %s", key(k), got)
				}
			}
		})
	}
	if callers.Wait(); w.t.Failed() {
		w.t.FailNow()
	}
}

// fill adds records until one is refused, and returns their number and the refusal.
func (w *world) fill(first, bytes int) (end int, refusal string) {
	for end = first; end < first+1000; end++ {
		if refusal = request(w.t, w.nc, "notes.write."+key(end), ofSize(bytes)); refusal != "{}" {
			return end, refusal
		}
	}
	w.t.Fatal("the bucket takes any number of records")
	return 0, ""
}

// startWithQuota starts the function notes with a quota below its first limit.
func (w *world) startWithQuota(bytes int64) {
	start(w, newNotes("notes")).stop()
	w.expect(fmt.Sprintf(`"bytes":%d`, bytes), "registry.quota.notes", ofSize(int(bytes)))
	start(w, newNotes("notes"))
}

func (w *world) checkEvents(want uint64) {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	if state := w.streamInfo(notesEvents).State; state.Msgs != want {
		w.t.Errorf("%d events from number %d on, want %d", state.Msgs, state.FirstSeq, want)
	}
}

func TestTrimmingKeepsTwoRevisionsAndEveryEvent(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newNotes("notes"))
		start(w, newNotes("notes"))
		for range 20 {
			w.writeAll(0, 20, 5000)
		}
		if time.Sleep(time.Second); w.revisions("k0") != 20 {
			t.Error("a revision is gone while its writer may still have to look for it")
		}
		w.eventually("the bucket is trimmed", func() bool { return w.usage(notesBucket).Bytes < 1<<20 })
		trimmed := 0
		for k := range 20 {
			if n := w.revisions(key(k)); n == 2 {
				trimmed++
			} else if n != 20 {
				t.Errorf("%s has %d revisions", key(k), n)
			}
			w.expect("{}", "notes.write."+key(k), ofSize(1))
			w.expect(`"count":21,`, "notes.view."+key(k), "")
		}
		if trimmed < 10 {
			t.Errorf("%d keys have two revisions", trimmed)
		}
		w.checkEvents(20 * 21)
	})
}

func TestTrimmingWaitsForTheEventsStream(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newNotes("notes"))
		config := w.streamInfo(notesEvents).Config
		sources := config.Sources
		setSources := func(sources []*jetstream.StreamSource) {
			config = w.streamInfo(notesEvents).Config
			config.Sources = sources
			_, err := w.js.UpdateStream(t.Context(), config)
			must(t, err)
		}
		setSources(nil)
		for range 30 {
			w.expect("{}", "notes.write.k", ofSize(50_000))
		}
		if time.Sleep(time.Minute); w.revisions("k") != 30 {
			t.Errorf("%d of 30 revisions without an event are left", w.revisions("k"))
		}
		setSources(sources)
		w.eventually("the key is trimmed", func() bool { return w.revisions("k") == 2 })
		w.checkEvents(30)
	})
}

// Without trimming, these keys would need five times the quota.
func TestBusyKeysDoNotFillTheBucket(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.startWithQuota(1 << 20)
		for range 40 {
			w.writeAll(0, 50, 2000)
		}
		w.expect(`"count":40,`, "notes.view.k49", "")
		w.checkEvents(40 * 50)
	})
}

func TestABurstWaitsForGrowthAndLosesNoEvent(t *testing.T) {
	withUsers(t, func(t *testing.T, u users) {
		launch(u.world, newNotes("count"), u.context("function.count")).waitReady()
		if b, e := u.usage("KV_muster_fn_count"), u.usage("MUSTER_FN_count"); b.Limit != reserve.FirstBucketLimit || e.Limit != reserve.FirstEventsLimit {
			t.Fatalf("a new function has %+v and %+v", b, e)
		}
		var callers sync.WaitGroup
		for caller := range 32 {
			callers.Go(func() {
				for n := range 3 {
					u.expect("{}", "count.write."+key(3*caller+n), ofSize(200_000))
				}
			})
		}
		callers.Wait()
		time.Sleep(5 * time.Second)
		if b, events := u.usage("KV_muster_fn_count"), u.streamInfo("MUSTER_FN_count").State.Msgs; events != 96 || b.Limit > 4*b.Bytes {
			t.Errorf("96 records have %d events, and the bucket has %+v", events, b)
		}
	})
}

// The bucket stays small, so only the events stream calls for growth.
func TestEventsOfOneBusyKeyGrowTheirStream(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.startWithQuota(2 << 20)
		for range 120 {
			w.expect("{}", "notes.write.k", ofSize(100_000))
		}
		w.checkEvents(120)
	})
}

func TestAFullBucketStillDeletesAndFiresTimers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.startWithQuota(1 << 20)
		w.expect("{}", "notes.write.first", ofSize(1), wire.HeaderRequestID, "once")
		w.expect("{}", "notes.remind.first", "")
		end, _ := w.fill(0, 20_000)
		end, refusal := w.fill(end, 100)
		for _, want := range []string{"of its quota of 1 MiB", "muster function quota notes SIZE", `"outcome":"not_applied"`, `"retryable":true`} {
			if !strings.Contains(refusal, want) {
				t.Errorf("the refusal lacks %s: %s", want, refusal)
			}
		}
		time.Sleep(10 * time.Second)
		began := time.Now()
		if w.expect("quota", "notes.write.other", ofSize(100)); time.Since(began) > time.Second {
			t.Errorf("the refusal takes %v", time.Since(began))
		}
		if s := w.status("notes"); s.MaxBytes != 1<<20 || !strings.Contains(fmt.Sprint(s.Problems), "muster function quota notes SIZE") {
			t.Errorf("status: %+v", s)
		}
		w.expect("{}", "notes.write.first", ofSize(1), wire.HeaderRequestID, "once") // a repeat gets its first reply
		w.expect("{}", "notes.write.k1", ofSize(10))
		trigger(t, w.nc, "notes.write.triggered", "1", ofSize(5000))
		w.await(`"count":2,`, "notes.view.first")
		w.expect("RecordNotFound", "notes.view.triggered", "")

		for k := range 10 {
			w.expect("{}", "notes.delete."+key(k), "")
		}
		w.expect("{}", "notes.write.other", ofSize(20_000))
		w.await(`"count":1,`, "notes.view.triggered")

		end, _ = w.fill(end, 20_000)
		w.expect(`"bytes":3000000`, "registry.quota.notes", ofSize(3_000_000))
		w.writeAll(end, end+50, 20_000)
		if s := w.status("notes"); s.MaxBytes != 3_000_000 || len(s.Problems) > 0 {
			t.Errorf("status: %+v", s)
		}
	})
}

// A released replica fills its bucket to the last byte.
func TestABucketThatIsFullOfHistoryRecovers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.expect("{}", "registry.report.notes", `{"replica":"starting","version":"","new":true,"stopped":true}`)
		config := w.streamInfo(notesBucket).Config
		config.MaxBytes = 2 << 20
		_, err := w.js.UpdateStream(t.Context(), config)
		must(t, err)
		for _, size := range []int{20_000, 1000, 0} {
			for n := 0; ; n++ {
				if _, err := w.js.Publish(t.Context(), "$KV.muster_fn_notes."+key(n%5), fmt.Appendf(nil, `{"text":"%s"}`, strings.Repeat("x", size))); err != nil {
					break
				}
			}
		}
		start(w, newNotes("notes"))
		w.expect("{}", "notes.delete.k0", "")
		w.expect("{}", "notes.write.new", ofSize(100_000))
	})
}

func TestQuotaRejectsBadInput(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newNotes("notes"))
		w.writeAll(0, 10, 100_000)
		before := w.usage(notesBucket)
		w.expect("at least 1MB", "registry.quota.notes", ofSize(10))
		w.expect("at least 1MB", "registry.quota.notes", ofSize(-1))
		w.expect("there is no function other", "registry.quota.other", ofSize(1<<30))
		w.expect("is reserved by Muster", "registry.quota.hive", ofSize(1<<30))
		w.expect("FunctionRunning", "registry.quota.notes", ofSize(2<<20))
		r.stop()
		w.expect("would be nearly full", "registry.quota.notes", ofSize(1<<20))
		if natstest.Copies(w.server.URL(), 1) == 1 { // a cluster does not reveal its storage
			w.expect("exceeds the storage", "registry.quota.notes", ofSize(1<<60))
		}
		if after := w.usage(notesBucket); after != before {
			t.Errorf("%+v has become %+v", before, after)
		}

		w.expect(`"bytes":8000000`, "registry.quota.notes", ofSize(8_000_000), wire.HeaderRequestID, "once")
		_, err := client.Registry(w.nc).Quota(t.Context(), "notes", wire.SetQuota{Bytes: 9_000_000})
		must(t, err)
		w.expect(`"bytes":8000000`, "registry.quota.notes", ofSize(8_000_000), wire.HeaderRequestID, "once")
		if got := w.usage(notesBucket); got.Quota != 9_000_000 || got.Limit != before.Limit {
			t.Errorf("after a repeated request: %+v", got)
		}
	})
}

// The reports are those of a released replica, which cannot ask for growth.
func TestAReleasedReplicaGetsItsSpace(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const starting = `{"replica":"starting","version":"","new":true,"stopped":true}`
		w.expect("{}", "registry.report.old", starting)
		if u := w.usage("KV_muster_fn_old"); u.Limit != u.Quota || u.Limit <= 2*reserve.FirstBucketLimit {
			t.Errorf("its own bucket has %+v", u)
		}

		start(w, newNotes("notes")).stop()
		for k := range 30 {
			_, err := w.js.Publish(t.Context(), "$KV.muster_fn_notes."+key(k), make([]byte, 100_000))
			must(t, err)
		}
		w.expect("{}", "registry.report.notes", `{"replica":"running","version":"1"}`)
		if u := w.usage(notesBucket); u.Limit != 2*reserve.FirstBucketLimit {
			t.Errorf("after a report, a newer function's bucket has %+v", u)
		}
		w.expect("{}", "registry.report.notes", starting)
		if b, e := w.usage(notesBucket), w.usage(notesEvents); b.Limit < b.Quota*9/10 || e.Limit < e.Quota*9/10 {
			t.Errorf("after a start, a newer function has %+v and %+v", b, e)
		}
	})
}

func TestWithoutARegistryAFunctionKeepsItsSpaceUsable(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.Start(t)
		w := newWorld(t, server, natstest.Connect(t, server.URL()))
		stopRegistry := w.serveBuiltIn(dial.Flags{NATS: server.URL()})
		start(w, newNotes("notes"))
		stopRegistry()
		time.Sleep(time.Second)
		for range 90 { // more than the events stream holds
			w.expect("{}", "notes.write.busy", ofSize(100_000))
		}
		time.Sleep(10 * time.Second)
		end, refusal := w.fill(0, 100_000)
		if !strings.Contains(refusal, "cannot grow: the registry does not reply") {
			t.Errorf("the refusal is %s", refusal)
		}
		w.serveBuiltIn(dial.Flags{NATS: server.URL()})
		time.Sleep(custom.ReportInterval)
		w.writeAll(end, 2*end, 100_000)
	})
}

// A released registry has no op grow.
func TestAReleasedRegistryCreatesTheStreamsOnAReport(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.Start(t)
		w := newWorld(t, server, natstest.Connect(t, server.URL()))
		reports := make(chan string, 1000)
		_, err := w.nc.Subscribe(custom.ReportSubject("notes"), func(m *nats.Msg) {
			reports <- string(m.Data)
			_ = m.Respond([]byte("{}"))
		})
		must(t, err)
		launch(w, newNotes("notes"), "")
		for range 2 {
			if report := <-reports; !strings.Contains(report, `"new":true`) {
				t.Errorf("the report is %s", report)
			}
		}
	})
}
