package fn_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/fn"
	"muster/internal/custom"
	"muster/internal/dial"
	"muster/internal/reserve"
	"muster/internal/testing/tier"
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

func TestABurstWaitsForGrowthAndLosesNoEvent(t *testing.T) {
	tier.Slow(t)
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

// holdResizeLock acts as a replica of the registry that has died while it was resizing a stream.
func (w *world) holdResizeLock() {
	_, err := w.js.Publish(w.t.Context(), "$KV.muster_functions._req.grow.lock", []byte("{}"), jetstream.WithMsgTTL(3*time.Second))
	must(w.t, err)
}

// The key's history fits the bucket, so only the events stream calls for growth.
func TestChangesWaitUntilTheEventsStreamHasGrown(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newNotes("notes"))
		w.holdResizeLock()
		for range 1200 {
			w.expect("{}", "notes.write.k", ofSize(7000))
		}
		w.checkEvents(1200)
	})
}

func TestChangesWaitUntilTheBucketHasGrown(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newNotes("notes"))
		w.holdResizeLock()
		w.writeAll(0, 30, 100_000)
		if time.Sleep(time.Second); w.usage(notesBucket).Limit != reserve.FirstBucketLimit {
			t.Error("the bucket has grown while the lock was held")
		}
		w.writeAll(30, 100, 100_000)
		w.checkEvents(100)
	})
}

func TestFunctionsLeaveSpaceForOtherRecords(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		const storage = 1 << 30
		node := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.JetStreamMaxStore = storage }))
		w := newWorld(t, node, natstest.Connect(t, node.URL()))
		w.serveBuiltIn(dial.Flags{NATS: node.URL()}, wire.Declare)
		start(w, newNotes("notes"))
		reserveUpTo := func(name string, bytes int64) {
			account, err := w.js.AccountInfo(t.Context())
			must(t, err)
			_, err = w.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, MaxBytes: bytes - int64(account.ReservedStore)})
			must(t, err)
		}
		reserveUpTo("others", storage*4/5)
		if _, refusal := w.fill(0, 100_000); !strings.Contains(refusal, "of 4 MiB, and cannot grow: the storage has no more space for functions; raise --max-file-store") {
			t.Errorf("the refusal is %s", refusal)
		}
		if problems := w.status("notes").Problems; !strings.Contains(fmt.Sprint(problems), "has not grown") {
			t.Errorf("the problems are %q", problems)
		}
		reserveUpTo("more", storage*19/20)
		w.checkRefused("late", "raise --max-file-store")
		start(w, newNotes("notes")).stop() // it has its storage
		must(t, errors.Join(w.js.DeleteStream(t.Context(), "more"), w.js.DeleteStream(t.Context(), "others")))
		time.Sleep(2 * custom.ReportInterval)
		w.writeAll(100, 120, 100_000)
		start(w, newNotes("late"))
		w.await(`"records":[]`, "late.list")
	})
}

func TestAFullBucketStillDeletesAndFiresTimers(t *testing.T) {
	tier.Slow(t)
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
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		w := newWorld(t, node, natstest.Connect(t, node.URL()))
		stopRegistry := w.serveBuiltIn(dial.Flags{NATS: node.URL()})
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
		w.serveBuiltIn(dial.Flags{NATS: node.URL()})
		time.Sleep(custom.ReportInterval)
		w.writeAll(end, 2*end, 100_000)
	})
}

// A released registry has no op grow.
func TestAReleasedRegistryCreatesTheStreamsOnAReport(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		w := newWorld(t, node, natstest.Connect(t, node.URL()))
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
