package fn_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/custom"
	"muster/internal/server/audit"
	"muster/wire"
)

func TestReadersShowARepeatedEventOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, err := w.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: notesBucket, Subjects: []string{"record.*"}})
		must(t, err)
		write := func(key, id string) {
			written := time.Now().Add(100 * time.Millisecond) // the writer's clock is ahead
			_, err := w.js.PublishMsg(t.Context(), message("record."+key, "{}", wire.HeaderCEID, id, wire.HeaderCETime, written.Format(time.RFC3339Nano)))
			must(t, err)
			time.Sleep(400 * time.Millisecond)
		}

		// A second source copies revisions again, as a new leader does.
		events := jetstream.StreamConfig{Name: notesEvents}
		addSource := func(from, to string) {
			transform := jetstream.SubjectTransformConfig{Source: "record." + from, Destination: wire.EventSubject("notes", to)}
			events.Sources = append(events.Sources, &jetstream.StreamSource{Name: notesBucket, SubjectTransforms: []jetstream.SubjectTransformConfig{transform}})
			_, err := w.js.CreateOrUpdateStream(t.Context(), events)
			must(t, err)
			time.Sleep(2 * time.Second)
		}

		addSource("*", "{{wildcard(1)}}")
		for i, key := range []string{"a", "b", "a", "b"} {
			write(key, fmt.Sprint(i))
		}
		addSource("b", "b")
		write("a", "reused")
		write("a", "reused")
		write("b", "last")
		copies := []uint64{1, 2, 3, 4, 2, 4, 5, 6, 7, 7}
		w.checkEvents(uint64(len(copies)))

		for key, want := range map[string][]uint64{"": {7, 6, 5, 4, 3, 2, 1}, "b": {7, 4, 2}} {
			for limit := 1; limit <= len(want); limit++ {
				var got []uint64
				query := wire.FunctionHistoryQuery{Key: key, Limit: limit}
				for isFirst := true; isFirst || query.Before != 0; isFirst = false {
					page, err := client.Registry(w.nc).History(t.Context(), "notes", query)
					must(t, err)
					for _, c := range page.Changes {
						got = append(got, c.Revision)
					}
					query.Before = page.Next
				}
				if !slices.Equal(got, want) {
					t.Errorf("the history of %q in pages of %d has the revisions %v, want %v", key, limit, got, want)
				}
			}
		}

		var ids []string
		page := custom.EventPage{Cursor: custom.Cursor{Created: w.streamInfo(notesEvents).Created}, More: true}
		for page.More {
			query, err := json.Marshal(custom.EventQuery{After: &page.Cursor})
			must(t, err)
			must(t, json.Unmarshal([]byte(request(t, w.nc, "registry.events.notes.notes", string(query))), &page))
			for _, e := range page.Events {
				ids = append(ids, e.ID)
			}
		}
		if want := []string{"0", "1", "2", "3", "reused", "reused", "last"}; !slices.Equal(ids, want) {
			t.Errorf("a reaction gets the events %q, want %q", ids, want)
		}

		for after := range copies {
			page, err := audit.ReadPage(t.Context(), w.js, w.js, audit.Query{Source: notesEvents, After: uint64(after)})
			must(t, err)

			var got, want []string
			for _, e := range page.Entries {
				got = append(got, e.Result)
			}
			for i, revision := range copies {
				if i >= after && slices.Index(copies, revision) == i {
					want = append(want, fmt.Sprint("revision ", revision))
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("the audit after event %d has %q, want %q", after, got, want)
			}
		}
	})
}
