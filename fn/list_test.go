package fn_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/wire"
)

// scatteredKey returns keys whose order differs from that of their numbers.
func scatteredKey(n int) string { return fmt.Sprintf("customer-%016x", uint64(n)*0x9e3779b97f4a7c15) }

// storeRecords writes the scattered keys from first up to end as an older release does: without an index.
func storeRecords(ctx context.Context, js jetstream.JetStream, function string, first, end int, value string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute) // instead of the client's 5 s for each write
	defer cancel()

	for n := first; n < end; n++ {
		m := message("$KV.muster_fn_"+function+"."+scatteredKey(n), value, wire.HeaderCEPrevious, "0")

		var err error
		if n%500 == 0 || n == end-1 {
			_, err = js.PublishMsg(ctx, m)
		} else {
			err = js.Conn().PublishMsg(m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func listPage(nc *nats.Conn, function, after string, limit int) (keys []string, next string, err error) {
	reply, err := nc.Request(wire.Subject(function, "list"), fmt.Appendf(nil, `{"after":%q,"limit":%d}`, after, limit), waitTimeout)
	if err != nil {
		return nil, "", err
	}

	var page struct {
		Records []struct {
			Key string `json:"key"`
		} `json:"records"`
		Next *string `json:"next"`
	}
	if json.Unmarshal(reply.Data, &page) != nil || page.Next == nil {
		return nil, "", fmt.Errorf("list: %s", reply.Data)
	}
	for _, r := range page.Records {
		keys = append(keys, r.Key)
	}
	return keys, *page.Next, nil
}

// reserveQuota is the report of an older replica, whose bucket need not grow.
const reserveQuota = `{"replica":"starting","version":"","new":true,"stopped":true}`

// expectListed checks that the pages of notes have exactly the scattered keys from first up to end.
func (w *world) expectListed(first, end int) {
	w.t.Helper()
	var got, want []string
	for n := first; n < end; n++ {
		want = append(want, scatteredKey(n))
	}
	slices.Sort(want)

	for after, isFirst := "", true; isFirst || after != ""; isFirst = false {
		keys, next, err := listPage(w.nc, "notes", after, 700)
		must(w.t, err)
		got, after = append(got, keys...), next
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%d keys are listed, which are not the %d expected ones", len(got), len(want))
	}
}

// countSent counts the replica's messages that contain text, from now on.
func (r *replica) countSent(text string) *atomic.Int64 {
	var count atomic.Int64
	r.proxy.OnClientBytes(func(b []byte) {
		if bytes.Contains(b, []byte(text)) {
			count.Add(1)
		}
	})
	return &count
}

const listingOfNotes = `"subjects_filter":"$KV.muster_fn_notes.*"`

func TestList_UsesAnIndexAndWhatFollowsIt(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.expect("{}", "registry.report.notes", reserveQuota)
		must(t, storeRecords(t.Context(), w.js, "notes", 0, 2500, "{}"))
		r := start(w, newNotes("notes"))
		w.eventually("the keys are indexed", func() bool { return w.revisions("_keys.*") > 1 })
		time.Sleep(time.Second)
		r.stop()

		// A new replica lists what was written while it was down, and what it has just acknowledged.
		must(t, storeRecords(t.Context(), w.js, "notes", 2500, 2700, "{}"))
		listings := start(w, newNotes("notes")).countSent(listingOfNotes)
		w.expect("{}", "notes.write."+scatteredKey(2700), ofSize(1))
		w.expect("{}", "notes.delete."+scatteredKey(0), "")
		w.expect("{}", "notes.delete."+scatteredKey(1), "")
		w.expectListed(2, 2701)

		// The index now has the deletions, and one of those keys returns.
		time.Sleep(5 * time.Second)
		w.expect("{}", "notes.write."+scatteredKey(1), ofSize(1))
		w.expectListed(1, 2701)
		if listings.Load() != 0 {
			t.Errorf("JetStream has listed all keys %d times", listings.Load())
		}

		// A damaged index hides no key, and is replaced.
		nodes := w.messages(notesBucket, "$KV.muster_fn_notes._keys.*")
		stream, err := w.js.Stream(t.Context(), notesBucket)
		must(t, err)
		must(t, stream.Purge(t.Context(), jetstream.WithPurgeSubject(nodes[0].Subject)))
		w.expectListed(1, 2701)
		w.eventually("the index is rebuilt", func() bool {
			rebuilt := w.messages(notesBucket, "$KV.muster_fn_notes._keys.*")
			return len(rebuilt) > 1 && rebuilt[0].Sequence > nodes[len(nodes)-1].Sequence
		})
		if listings.Load() == 0 {
			t.Error("the test does not notice a listing")
		}
	})
}

func TestALargeBucketIsNeverListed(t *testing.T) {
	tier.Full(t)
	inWorld(t, func(t *testing.T, w *world) {
		const keys = 52_000
		w.expect("{}", "registry.report.notes", reserveQuota)
		must(t, storeRecords(t.Context(), w.js, "notes", 0, keys, `{"count":"of another type"}`))
		listings, err := w.nc.SubscribeSync(wire.APIStreamInfo(notesBucket))
		must(t, err)

		r := launch(w, newNotes("notes"), "")
		w.eventually("the sample fails", func() bool {
			_, body := r.get("/readyz")
			return bytes.Contains([]byte(body), []byte("cannot decode 256 of 256"))
		})
		time.Sleep(5 * time.Second)
		w.expectListed(0, keys)

		count, _, err := listings.Pending()
		must(t, err)
		if count == 0 {
			t.Error("the test sees no requests")
		}
		for range count {
			m, err := listings.NextMsg(time.Second)
			must(t, err)
			if bytes.Contains(m.Data, []byte(listingOfNotes)) {
				t.Fatal("JetStream has listed all keys")
			}
		}
	})
}
