package registry

import (
	"context"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/repeat"
	"muster/runtime"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file lists the changes to a function's records. It reads the events stream, because the bucket
// keeps only a key's latest revisions.

const (
	// historyTime is the time after which a page ends. Finding one older event takes a binary search.
	historyTime = time.Second
	// changeOverhead is an upper bound on the encoded size of a change without its record.
	changeOverhead = 256 + 4*maxLabel
)

func (r *registry) history(ctx context.Context, req *runtime.Request[wire.FunctionHistoryQuery]) (any, error) {
	function, query := req.IDs[0], req.Body
	token, limit, err := checkQuery(function, query.Key, query.Limit)
	if err != nil {
		return nil, err
	}
	events := eventLog{registry: r, bucket: bucketOf(function)}
	info, err := r.bus.Account().Info(ctx, custom.EventStream(function))
	if err != nil {
		return nil, err
	} else if info == nil {
		return nil, errNoFunction(function)
	}
	before := info.State.LastSeq + 1
	if query.Before != 0 {
		before = min(before, query.Before)
	}
	page, maxBytes := wire.FunctionHistory{Function: function}, r.bus.MaxValue()-changeOverhead
	repeats := repeat.NewDetector(r.bus.Account().Link().NC, info)
	for began, size := time.Now(), 0; ; {
		m, err := store.LastBefore(ctx, events, token, before)
		if err != nil {
			return nil, err
		} else if m.Revision == 0 {
			break
		}

		isRepeat, err := repeats.IsRepeat(ctx, repeat.Event{Subject: wire.EventSubject(function, m.Key), Sequence: m.Revision, Header: m.Header})
		if err != nil {
			return nil, server.AsUnavailable("stream "+info.Config.Name, err)
		}
		if isRepeat || r.deletesNothing(ctx, events.bucket, m) {
			if before = m.Revision; time.Since(began) > historyTime {
				page.Next = before
				return page, nil
			}
			continue
		}
		change := changeOf(m, maxBytes-changeOverhead)
		size += changeOverhead + len(change.Record)
		if n := len(page.Changes); n == limit || n > 0 && (size > maxBytes || time.Since(began) > historyTime) {
			page.Next = before
			return page, nil
		}
		page.Changes, before = append(page.Changes, change), m.Revision
	}
	if page.Discarded = info.State.FirstSeq > 1; query.Key != "" {
		page.Discarded, err = r.lostOldest(ctx, events.bucket, token, info)
	}
	return page, err
}

// deletesNothing reports whether the event m is known to be a tombstone for a key without a record,
// which a handler writes with its actions.
func (r *registry) deletesNothing(ctx context.Context, bucket spec.BucketSpec, m wire.Revision) bool {
	if !m.Marker {
		return false
	}
	previous, err := r.previous(ctx, bucket, m)
	return err == nil && (previous.Marker || m.First(wire.HeaderCEPrevious) == "0")
}

// lostOldest reports whether the events stream lacks the first change to a key. It cannot tell for a
// deleted key that has no events left.
func (r *registry) lostOldest(ctx context.Context, bucket spec.BucketSpec, token string, events *runtime.StreamInfo) (bool, error) {
	oldest, err := eventLog{registry: r, bucket: bucket}.After(ctx, token, 0)
	if err != nil || oldest.Revision != 0 {
		previous, _ := strconv.ParseUint(oldest.First(wire.HeaderCEPrevious), 10, 64) // 0 for a write by hand
		return previous != 0, err
	}
	if events.State.FirstSeq <= 1 { // a record without events has only just been written
		return false, nil
	}
	record, err := r.nextMessage(ctx, wire.BucketStream(bucket.Name), wire.KeySubject(bucket.Name, token), 0)
	return record.Revision != 0, err
}

// changeOf describes an event, whose record may have maxBytes.
func changeOf(m wire.Revision, maxBytes int) wire.RecordChange {
	by, _ := wire.DecodeHeader(m.First(wire.HeaderCEAuthID)) // "" if it is malformed
	c := wire.RecordChange{Time: m.Time.UTC(), Key: keyOf(m.Key), Revision: sourceRevision(m), By: label(by), Deleted: m.Marker}
	c.Requests, _ = strconv.Atoi(m.First(wire.HeaderCEChanges)) // absent for a single one
	// A restored or recreated stream has stored the event long after the change.
	if written, err := time.Parse(time.RFC3339Nano, m.First(wire.HeaderCETime)); err == nil && written.Before(m.Time) && written.Unix() > 0 {
		c.Time = written.UTC()
	}
	switch {
	case m.Marker:
	case len(m.Value) > maxBytes || custom.DeeperThan(m.Value, maxEventDepth):
		c.Error = wire.TooLarge
	case !jsontext.Value(m.Value).IsValid():
		c.Error = wire.CorruptRecord
	default:
		c.Record = m.Value
	}
	return c
}
