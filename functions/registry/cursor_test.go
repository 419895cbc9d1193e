package registry

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"muster/internal/custom"
	"muster/wire"
)

func TestSkipSeen_DeliversARepeatedEventOnce(t *testing.T) {
	type write struct{ revision, second int }
	start := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		copied  []write
		created int      // the second at which the bucket was created
		want    []uint64 // sequences in the events stream
	}{
		"a new leader copies again":    {[]write{{1, 1}, {2, 2}, {3, 3}, {2, 2}, {3, 3}, {4, 4}}, 0, []uint64{1, 2, 3, 6}},
		"the bucket reuses a revision": {[]write{{1, 1}, {2, 2}, {3, 3}, {1, 4}, {2, 5}}, 0, []uint64{1, 2, 3, 4, 5}},
		// Its new revision is written before the server copies it from the start.
		"the bucket is restored": {[]write{{1, 1}, {2, 2}, {3, 3}, {1, 1}, {2, 4}}, 4, []uint64{1, 2, 3, 4, 5}},
	} {
		var stream []wire.Revision
		for i, w := range c.copied {
			stream = append(stream, wire.Revision{Revision: uint64(i + 1), Time: start.Add(time.Duration(i+1)*time.Second + time.Millisecond), Header: map[string][]string{
				wire.HeaderStreamSource: {fmt.Sprint("KV_b ", w.revision, " > >")},
				wire.HeaderCETime:       {start.Add(time.Duration(w.second) * time.Second).Format(time.RFC3339Nano)},
			}})
		}
		for pageSize := 1; pageSize <= len(stream); pageSize++ {
			var got []uint64
			for cursor := (custom.Cursor{}); int(cursor.Seq) < len(stream); {
				var events []wire.Revision
				cursor, events = skipSeen(cursor, stream[cursor.Seq:min(int(cursor.Seq)+pageSize, len(stream))], start.Add(time.Duration(c.created)*time.Second))
				for _, m := range events {
					got, cursor = append(got, m.Revision), custom.Cursor{Seq: m.Revision, Stored: m.Time, Revision: sourceRevision(m)}
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("%s, in pages of %d: got the events %v, want %v", name, pageSize, got, c.want)
			}
		}
	}
}
