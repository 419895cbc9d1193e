// Package repeat recognizes the events that a stream has stored more than once. A new leader of an events
// stream may copy the latest revisions of a bucket again.
//
// An event is a repeat if the stream holds an earlier copy of the same write. That depends only on the
// stream, so a reader can go in either direction, and needs no state between two pages. In doubt, an event
// is not a repeat: showing a change twice is better than hiding it.
package repeat

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

const (
	// clockSkew is how far a writer's clock may be ahead of that of the stream's leader.
	clockSkew = 500 * time.Millisecond
	// SearchTime limits one search for a first copy, so that a page ends before its caller gives up.
	SearchTime = 2 * time.Second
	// maxFirstDelay is how long after its write a stream may have stored its oldest event. Events that
	// are older still have been restored or refilled, so their time does not lead to their position.
	maxFirstDelay = time.Minute
)

// Event is a message of an events stream.
type Event struct {
	Subject  string
	Sequence uint64
	Header   map[string][]string
}

// Write identifies the write that an event was copied from. A restored bucket reuses revisions, and a
// custom function chooses its own ids, so neither is enough alone.
type Write struct {
	Bucket   string // its stream
	Revision uint64
	ID       string
}

// WriteOf reads an event's headers. The fields that they lack are zero.
func WriteOf(header nats.Header) Write {
	bucket, rest, _ := strings.Cut(header.Get(wire.HeaderStreamSource), " ")
	text, _, _ := strings.Cut(rest, " ")
	revision, _ := strconv.ParseUint(text, 10, 64)

	return Write{Bucket: bucket, Revision: revision, ID: header.Get(wire.HeaderCEID)}
}

// Detector checks the events of one page. It is not safe for concurrent use.
type Detector struct {
	conn     *nats.Conn
	stream   *jetstream.StreamInfo
	searches map[string]search   // the latest one for each subject
	latest   map[string]original // by bucket
}

// search holds the first sequence of each write among a subject's events from a certain time on.
type search struct {
	from  time.Time
	first map[Write]uint64
}

// original is an event that is known not to be a repeat.
type original struct{ sequence, revision uint64 }

// NewDetector returns a detector that reads a stream through conn.
func NewDetector(conn *nats.Conn, stream *jetstream.StreamInfo) *Detector {
	return &Detector{conn: conn, stream: stream, searches: map[string]search{}, latest: map[string]original{}}
}

// IsRepeat reports whether the stream holds an earlier copy of e. A reader that goes forwards must pass
// every event, and then causes no requests while the revisions ascend.
func (d *Detector) IsRepeat(ctx context.Context, e Event) (bool, error) {
	write := WriteOf(e.Header)
	written, _ := time.Parse(time.RFC3339Nano, nats.Header(e.Header).Get(wire.HeaderCETime)) // zero for a write by hand
	state := d.stream.State
	if write.ID == "" || written.Before(state.FirstTime.Add(-maxFirstDelay)) || written.After(state.LastTime.Add(clockSkew)) {
		return false, nil
	}

	latest, isKnown := d.latest[write.Bucket]
	ascends := isKnown && e.Sequence > latest.sequence && write.Revision > latest.revision
	if !ascends {
		first, err := d.firstCopy(ctx, e, written)
		if err != nil {
			return false, fmt.Errorf("look for an earlier copy of event %d: %w", e.Sequence, err)
		}
		if first != 0 && first < e.Sequence {
			return true, nil
		}
	}

	d.latest[write.Bucket] = original{e.Sequence, write.Revision}
	return false, nil
}

// firstCopy returns the sequence of the first copy of an event, or 0 if it finds none. Writers wait for
// the stream, so few events of the same key lie between a write and its first copy.
func (d *Detector) firstCopy(ctx context.Context, event Event, written time.Time) (uint64, error) {
	subject, write := event.Subject, WriteOf(event.Header)
	s := d.searches[subject]
	if s.first[write] != 0 && !s.from.After(written.Add(-clockSkew)) {
		return s.first[write], nil
	}

	// With twice the margin, this search also answers for the writes just before this one.
	s = search{from: written.Add(-2 * clockSkew).UTC(), first: map[Write]uint64{}}
	d.searches[subject] = s

	request := getRequest{Subject: subject, From: s.from}
	for began := time.Now(); time.Since(began) < SearchTime; {
		e, err := d.get(ctx, request)
		if err != nil || e.Sequence == 0 {
			return 0, err
		}

		found := WriteOf(e.Header)
		if s.first[found] == 0 {
			s.first[found] = e.Sequence
		}
		if found == write || e.Sequence >= event.Sequence {
			return s.first[write], nil
		}
		request = getRequest{Subject: subject, Sequence: e.Sequence + 1}
	}
	return 0, nil
}

// getRequest selects a subject's first message from either a time or a sequence on.
type getRequest struct {
	Subject  string    `json:"next_by_subj"`
	From     time.Time `json:"start_time,omitzero"`
	Sequence uint64    `json:"seq,omitzero"`
}

// get reads from the stream's leader. It returns the zero value if no message matches.
func (d *Detector) get(ctx context.Context, request getRequest) (Event, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return Event{}, err
	}
	msg, err := d.conn.RequestWithContext(ctx, wire.APIMessageGet(d.stream.Config.Name), body)
	if err != nil {
		return Event{}, err
	}

	var reply struct {
		Error   *jetstream.APIError `json:"error"`
		Message struct {
			Sequence uint64 `json:"seq"`
			Header   []byte `json:"hdrs"`
		} `json:"message"`
	}
	if err := json.Unmarshal(msg.Data, &reply); err != nil {
		return Event{}, err
	}
	if reply.Error != nil && reply.Error.ErrorCode != jetstream.JSErrCodeMessageNotFound {
		return Event{}, reply.Error
	}

	header, _ := nats.DecodeHeadersMsg(reply.Message.Header) // an event without valid headers matches no write
	return Event{Subject: request.Subject, Sequence: reply.Message.Sequence, Header: header}, nil
}
