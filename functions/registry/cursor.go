package registry

import (
	"time"

	"muster/internal/custom"
	"muster/internal/repeat"
	"muster/runtime"
	"muster/wire"
)

// This file keeps a reader's cursor valid when its stream is recreated, restored or truncated, or repeats events.

// clockSkew is how far a writer's clock may be ahead of the NATS server's.
const clockSkew = time.Minute

// resume returns an empty page whose cursor is valid in the stream. atCursor is the stream's first
// message from c.Seq on; it may be the zero value if nothing was stored after c.Stored.
func resume(c custom.Cursor, stream *runtime.StreamInfo, atCursor wire.Revision) custom.EventPage {
	state := stream.State
	switch {
	case !c.Created.Equal(stream.Created):
		c.Created, c.Seq, c.Stored, c.Refilling, c.Rewound = stream.Created, 0, time.Time{}, true, false
	// A leader that only lags has no message that is newer than the cursor.
	case c.Seq > state.LastSeq && state.LastTime.After(c.Stored), c.Seq > 0 && atCursor.Revision == c.Seq && atCursor.Time.After(c.Stored):
		c.Seq, c.Rewound = 0, true
	}
	discardedUntil := state.FirstTime
	if state.Msgs == 0 {
		discardedUntil = state.LastTime
	}
	page := custom.EventPage{Cursor: c, Gap: state.FirstSeq > c.Seq+1 && discardedUntil.After(c.Time)}
	if page.Gap {
		page.Cursor.Seq = state.FirstSeq - 1
	}
	return page
}

// mayHaveSeen reports whether the events that follow c may begin with one that its reader already has.
func mayHaveSeen(c custom.Cursor, events []wire.Revision) bool {
	return c.Refilling || len(events) > 0 && sourceRevision(events[0]) <= c.Revision
}

// skipSeen moves c past the leading events that its reader already has, and returns the others up to the
// next one that may be a repeat. bucketCreated is needed only if [mayHaveSeen] is true.
func skipSeen(c custom.Cursor, events []wire.Revision, bucketCreated time.Time) (custom.Cursor, []wire.Revision) {
	// A recreated bucket reuses revisions, so a seen event must also have been written long enough ago.
	writtenBy := c.Time.Add(clockSkew)
	if bucketCreated.After(c.Time) && bucketCreated.Before(writtenBy) {
		writtenBy = bucketCreated
	}
	for ; len(events) > 0; events = events[1:] {
		m := events[0]
		written, _ := time.Parse(time.RFC3339Nano, m.First(wire.HeaderCETime)) // zero for a write by hand
		isOld := sourceRevision(m) <= c.Revision
		wasSeen := c.Rewound && !m.Time.After(c.Stored) || c.Refilling && isOld && written.Before(writtenBy)
		if !c.Rewound && !c.Refilling { // revisions are reused by a newer bucket, or by a newer write
			wasSeen = isOld && bucketCreated.Before(c.Stored) && !written.IsZero() && written.Before(c.Stored)
		}
		if !wasSeen {
			break
		}
		c.Seq, c.Stored = m.Revision, later(c.Stored, m.Time)
	}
	for i := 1; i < len(events); i++ {
		if sourceRevision(events[i]) <= sourceRevision(events[i-1]) {
			return c, events[:i]
		}
	}
	return c, events
}

// sourceRevision returns the revision in the bucket that an event was copied from.
func sourceRevision(m wire.Revision) uint64 {
	return repeat.WriteOf(m.Header).Revision
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
