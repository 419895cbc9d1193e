package registry

import (
	"context"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/parallel"
	"muster/internal/repeat"
	"muster/internal/scan"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file serves events to the reactions of custom functions. The reader stores its own cursor,
// atomically with the sends that its reaction makes, so each event takes effect once.

const (
	maxEvents = 256
	// eventOverhead is an upper bound on the encoded size of an event without its records.
	eventOverhead = 512 + 3*wire.KeyMax
	// maxEventDepth leaves the encoder room for the page around a record. Records of functions that were
	// built before custom.MaxDepth may be that deep.
	maxEventDepth = 9000
)

// bucketOf returns the bucket whose revisions are the events of a kind.
func bucketOf(kind string) spec.BucketSpec {
	for _, b := range spec.Events.Sources {
		if wire.EventKind(b.EventType) == kind {
			return b
		}
	}
	return spec.Custom(kind, custom.Grants{}).Buckets[0].Bucket
}

func (r *registry) events(ctx context.Context, req *runtime.Request[custom.EventQuery]) (any, error) {
	if req.Body.Level {
		return custom.EventPage{FunctionLevel: r.levelOf(ctx, req.IDs[0])}, nil
	}
	if after := req.Body.TimersAfter; after != nil {
		return r.timers(ctx, req.IDs[0], *after) // not the kind, which a grant may let name another function
	}
	if after := req.Body.PendingAfter; after != nil {
		return r.pendingPage(ctx, req.IDs[0], *after)
	}
	kind, now := req.IDs[1], r.now().UTC()
	if err := custom.CheckKind(kind); err != nil {
		return nil, wire.Invalid("kind", "%v", err)
	}
	bucket, account := bucketOf(kind), r.bus.Account()
	stream := bucket.EventStream().Name
	info, err := account.Info(ctx, stream)
	if err != nil {
		return nil, err
	} else if info == nil {
		return nil, wire.Errorf(wire.Unavailable, "there are no events of the kind %s; start that function, or correct the name", kind).With("reason", wire.BucketMissing)
	}
	if req.Body.After == nil {
		records, err := r.bucketInfo(ctx, bucket)
		return custom.EventPage{Cursor: custom.Cursor{
			Created: info.Created, Seq: info.State.LastSeq, Stored: info.State.LastTime, Revision: records.State.LastSeq, Time: now,
		}}, err
	}
	cursor := *req.Body.After
	var atCursor wire.Revision
	if cursor.Seq > 0 && info.State.LastTime.After(cursor.Stored) {
		if atCursor, err = account.Next(ctx, stream, wire.EventSubjects(), cursor.Seq-1); err != nil {
			return nil, err
		}
	}
	page := resume(cursor, info, atCursor)
	next := func(ctx context.Context, after uint64) (wire.Revision, error) {
		return account.Next(ctx, stream, wire.EventSubject(kind, "*"), after)
	}
	messages, err := scan.Read(ctx, next, page.Cursor.Seq, min(info.State.LastSeq, page.Cursor.Seq+maxEvents))
	if err != nil {
		return nil, err
	}
	if page.More = len(messages) > 0; !page.More && !page.Cursor.Refilling {
		page.Cursor.Time = now
	}
	var records runtime.StreamInfo
	if mayHaveSeen(page.Cursor, messages) {
		if records, err = r.bucketInfo(ctx, bucket); err != nil {
			return nil, err
		}
	}
	page.Cursor, messages = skipSeen(page.Cursor, messages, records.Created)
	if len(messages) > 0 && sourceRevision(messages[0]) <= page.Cursor.Revision {
		if isRepeat, err := r.isRepeat(ctx, bucket, messages[0]); isRepeat || err != nil {
			page.Cursor.Seq, page.Cursor.Stored = messages[0].Revision, later(page.Cursor.Stored, messages[0].Time)
			return page, err
		}
	}
	if limit := req.Body.Limit; limit > 0 {
		messages = messages[:min(limit, len(messages))]
	}
	events, err := parallel.Map(ctx, messages, func(ctx context.Context, m wire.Revision) (custom.Event, error) {
		before, err := r.previous(ctx, bucket, m)
		return newEvent(before, m, r.bus.MaxValue()-2*eventOverhead), err
	})
	size := eventOverhead
	for i, e := range events {
		if size += eventOverhead + len(e.Before) + len(e.After); size > r.bus.MaxValue() {
			break
		}
		m := messages[i]
		page.Events = append(page.Events, e)
		page.Cursor = custom.Cursor{Created: info.Created, Seq: m.Revision, Stored: m.Time, Revision: sourceRevision(m), Time: later(page.Cursor.Time, m.Time)}
	}
	return page, err
}

// isRepeat looks for an earlier copy of an event. Unlike [skipSeen], it relies on no clock: a reaction that got
// the event twice would make its sends twice. A long search ends in time for the reply, or the reaction would stall.
func (r *registry) isRepeat(ctx context.Context, bucket spec.BucketSpec, m wire.Revision) (bool, error) {
	const minSearched = 16 // events of the key, so that one slow read does not end the search

	write, began := repeat.WriteOf(m.Header), time.Now()
	if write.ID == "" {
		return false, nil
	}

	for earlier, n := m, 0; n < store.KeptRevisions && earlier.Revision != 0; n++ {
		if n >= minSearched && time.Since(began) > repeat.SearchTime {
			break
		}

		var err error
		earlier, err = store.LastBefore(ctx, eventLog{registry: r, bucket: bucket}, m.Key, earlier.Revision)
		if err != nil || repeat.WriteOf(earlier.Header) == write {
			return err == nil, err
		}
	}
	return false, nil
}

// bucketInfo returns the zero value for a bucket that does not exist.
func (r *registry) bucketInfo(ctx context.Context, bucket spec.BucketSpec) (runtime.StreamInfo, error) {
	info, err := r.bus.Account().Info(ctx, wire.BucketStream(bucket.Name))
	if info == nil {
		return runtime.StreamInfo{}, err
	}
	return *info, nil
}

// previous returns the state of m's key before the event m. It is absent if the key was new, or if
// neither the bucket nor the events stream has retained that state.
func (r *registry) previous(ctx context.Context, bucket spec.BucketSpec, m wire.Revision) (wire.Revision, error) {
	account := r.bus.Account()
	// A substitute event follows revisions that never became events.
	if n, err := strconv.ParseUint(m.First(wire.HeaderCEPrevious), 10, 64); err == nil && m.First(wire.HeaderCEInstead) == "" {
		if n == 0 {
			return wire.Revision{}, nil
		}
		before, err := account.Next(ctx, wire.BucketStream(bucket.Name), wire.KeySubject(bucket.Name, m.Key), n-1)
		// A restored or recreated bucket may have reused the revision for a later write.
		if err != nil || before.Revision == n && !before.Time.After(m.Time.Add(clockSkew)) {
			return before, err
		}
	}
	return store.LastBefore(ctx, eventLog{registry: r, bucket: bucket}, m.Key, m.Revision)
}

// eventLog presents a bucket's events to [store.LastBefore], which only calls After.
type eventLog struct {
	store.Log
	registry *registry
	bucket   spec.BucketSpec
}

func (l eventLog) After(ctx context.Context, key string, after uint64) (wire.Revision, error) {
	return l.registry.bus.Account().Next(ctx, l.bucket.EventStream().Name, wire.EventSubject(wire.EventKind(l.bucket.EventType), key), after)
}

// newEvent describes the change from before to m. Together the records may have maxBytes.
func newEvent(before, m wire.Revision, maxBytes int) custom.Event {
	e := custom.Event{ID: m.First(wire.HeaderCEID), Key: m.Key}
	if !wire.ValidRequestID(e.ID) { // written by hand
		e.ID = strconv.FormatInt(m.Time.UnixNano(), 36) + "-" + strconv.FormatUint(m.Revision, 10)
	}
	e.Hops, _ = strconv.Atoi(m.First(wire.HeaderCEHops))
	e.Trace = spec.TraceOf(m.Header[wire.HeaderCETraceparent])
	isValid := func(r wire.Revision) bool { return r.Absent() || jsontext.Value(r.Value).IsValid() }
	switch {
	case len(before.Value)+len(m.Value) > maxBytes:
		e.Error = "the record is too large: its states before and after the change do not fit in one NATS message"
	case custom.DeeperThan(before.Value, maxEventDepth) || custom.DeeperThan(m.Value, maxEventDepth):
		e.Error = "the record is nested too deeply"
	case !isValid(before) || !isValid(m):
		e.Error = "the record is not valid JSON"
	default:
		e.Before, e.After = before.Value, m.Value
	}
	return e
}
