package audit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

func (f *fixture) page(q Query) (Page, error) {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	return ReadPage(ctx, f.js, f.js, q)
}

func TestReadPage_ReturnsEachEntryOnceInPagesThatFitAMessage(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		padding := strings.Repeat("\x01", maxField)
		f.fill(Change, 2*pageSize+1, func(int) string { return padding }, padding)
		q, count := Query{Source: streams[Change].name}, 0
		for _, want := range []int{pageSize, pageSize, 1} {
			page, err := f.page(q)
			data, _ := json.Marshal(page)
			if err != nil || len(page.Entries) != want || (page.Next == 0) != (want == 1) || len(data) > 1<<20 || page.Discarded != "" {
				t.Fatalf("after %d: %d entries in %d bytes, next %d, %q, %v", q.After, len(page.Entries), len(data), page.Next, page.Discarded, err)
			}
			for _, e := range page.Entries {
				if !strings.HasPrefix(e.Target, fmt.Sprint(count, "\x01")) {
					t.Fatalf("entry %d is %q", count, e.Target)
				}
				count++
			}
			q.After = page.Next
		}
	})
}

func TestReadPage_Events(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		bucket := wire.BucketStream(wire.BucketWanted)
		if _, err := f.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: bucket, Subjects: []string{"e.*"}}); err != nil {
			t.Fatal(err)
		}
		events, err := f.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: wire.StreamEvents, Sources: []*jetstream.StreamSource{{Name: bucket}}})
		if err != nil {
			t.Fatal(err)
		}
		var times []time.Time // just before each event
		for _, hive := range []string{"h0", "h1", "h2"} {
			times = append(times, time.Now())
			time.Sleep(time.Millisecond)
			if _, err := f.js.PublishMsg(t.Context(), &nats.Msg{Subject: "e." + hive, Header: nats.Header{wire.HeaderCEAuthID: {"by." + hive}, wire.HeaderCESubject: {hive}}}); err != nil {
				t.Fatal(err)
			}
			f.expect(Filter{User: "by." + hive}, hive)
			time.Sleep(time.Millisecond)
			f.record(Change, "u", "after-"+hive)
			time.Sleep(time.Millisecond)
		}
		f.expect(Filter{}, "h0 after-h0 h1 after-h1 h2 after-h2")
		f.expect(Filter{Since: time.Date(1000, 1, 1, 0, 0, 0, 0, time.UTC), User: "by.h1"}, "h1")
		f.expect(Filter{Since: times[1], Until: times[2]}, "h1 after-h1")
		f.expect(Filter{Since: time.Now()}, "")

		for _, c := range []struct{ purged, left, notice string }{
			{"e.h2", "h0 after-h0 h1 after-h1 after-h2", "were purged"},
			{"e.*", "after-h0 after-h1 after-h2", "all its entries"},
		} {
			if err := events.Purge(t.Context(), jetstream.WithPurgeSubject(c.purged)); err != nil {
				t.Fatal(err)
			}
			if left, notice := f.read(Filter{}); targetsOf(left) != c.left || !strings.Contains(notice, c.notice) {
				t.Errorf("without %s: %s; %q", c.purged, targetsOf(left), notice)
			}
		}
	})
}

func TestReadPage_SeeksToSince(t *testing.T) {
	withRecorder(t, func(t *testing.T, f *fixture) {
		if os.Getenv("NATSTEST_FAKE_TIME") == "" {
			t.Skip("it would wait for minutes")
		}
		f.record(Change, "u", "old")
		time.Sleep(3 * time.Minute)
		f.record(Change, "u", "new")
		f.expect(Filter{Since: time.Now().Add(-time.Minute)}, "new")
	})
}

func TestMerge(t *testing.T) {
	// Each page lists the seconds of its entries. A page is empty if a filter has matched nothing in time.
	pages := map[string][][]int64{"a": {{1, 4}, {}, {5}}, "b": {{}, {2, 3, 6}}, "c": {{}}}
	filter, errAsk, errVisit := Filter{User: "u"}, errors.New("ask"), errors.New("visit")
	for _, c := range []struct {
		failure error
		want    string
	}{{nil, "a1 b2 b3 a4 a5 b6 "}, {errAsk, "a1 b2 b3 a4 "}, {errVisit, "a1 "}} {
		ask := func(q Query) (p Page, err error) {
			if q.Filter != filter || q.After == 2 && errors.Is(c.failure, errAsk) {
				return p, errAsk
			}
			for _, second := range pages[q.Source][q.After] {
				p.Entries = append(p.Entries, Entry{Time: time.Unix(second, 0)})
			}
			p.Next = (q.After + 1) % uint64(len(pages[q.Source]))
			return p, nil
		}
		var got string
		err := Merge([]string{"a", "b", "c"}, filter, ask, func(source string, e Entry) error {
			if got += fmt.Sprint(source, e.Time.Unix(), " "); errors.Is(c.failure, errVisit) {
				return errVisit
			}
			return nil
		})
		if got != c.want || !errors.Is(err, c.failure) {
			t.Errorf("%q and %v, want %q and %v", got, err, c.want, c.failure)
		}
	}
}
