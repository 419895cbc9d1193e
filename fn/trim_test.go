package fn_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func TestTrimmingKeepsTwoRevisionsAndEveryEvent(t *testing.T) {
	tier.Slow(t)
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
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newNotes("notes"))
		limitEvents := func(count int64, discard jetstream.DiscardPolicy) {
			config := w.streamInfo(notesEvents).Config
			config.MaxMsgs, config.Discard = count, discard
			_, err := w.js.UpdateStream(t.Context(), config)
			must(t, err)
		}
		limitEvents(5, jetstream.DiscardNew)
		for range 30 {
			w.expect("{}", "notes.write.k", ofSize(50_000))
		}
		if time.Sleep(20 * time.Second); w.revisions("k") < 25 {
			t.Errorf("%d revisions are left, but 25 have no event", w.revisions("k"))
		}
		limitEvents(-1, jetstream.DiscardOld)
		w.eventually("the key is trimmed", func() bool { return w.streamInfo(notesBucket).State.Msgs == 3 }) // with the seed
		w.checkEvents(30)
	})
}

// Without trimming, these keys would need five times the quota.
func TestBusyKeysDoNotFillTheBucket(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.startWithQuota(1 << 20)
		for range 25 {
			w.writeAll(0, 40, 5000)
		}
		w.expect(`"count":25,`, "notes.view.k39", "")
		w.checkEvents(25 * 40)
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

// Three times the quota passes through the bucket, behind a record that never changes.
func TestTrimmingKeepsUpWithoutListing(t *testing.T) {
	tier.Full(t)
	for _, keys := range []int{64, 1800} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				start(w, newNotes("notes")).stop()
				w.expect("bytes", "registry.quota.notes", ofSize(3<<20))
				listings := start(w, newNotes("notes")).countSent(listingOfNotes)

				w.expect("{}", "notes.write.cold", ofSize(1))
				for range 18_000 / keys {
					w.writeAll(0, keys, 200)
				}
				w.expect(`"count":1,`, "notes.view.cold", "")
				w.expect(fmt.Sprintf(`"count":%d,`, 18_000/keys), "notes.view.k0", "")
				if listings.Load() != 0 {
					t.Errorf("JetStream has listed all keys %d times", listings.Load())
				}
			})
		})
	}
}

func TestTrimmingContinuesAfterARestart(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.expect("{}", "registry.report.notes", reserveQuota)
		must(t, storeRecords(t.Context(), w.js, "notes", 0, 1200, `{"text":"`+strings.Repeat("x", 1000)+`"}`))

		var reads int64
		for range 2 {
			r := start(w, newNotes("notes"))
			count := r.countSent(`"next_by_subj":"$KV.muster_fn_notes.*"`)
			for range 5 {
				w.expect("{}", "notes.write.k", ofSize(1))
			}
			// On real servers, the first replica's reads take ten times their round trips.
			natstest.Eventually(t, 5*waitTimeout, "the key is trimmed", func() bool { return w.revisions("k") == 2 })
			r.stop()
			reads = count.Load()
		}
		if reads == 0 || reads > 300 {
			t.Errorf("the second replica has read %d revisions", reads)
		}
	})
}
