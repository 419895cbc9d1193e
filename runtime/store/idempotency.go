package store

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// idempotencyRecord is stored under its own key (Origin.MemoKey) in the same atomic batch as the
// document, ahead of the document. The write requires that key to be absent, so a retry causes a
// conflict instead of applying the change twice.
type idempotencyRecord struct {
	Digest   string         `json:"digest"`            // hash of the request body
	Changed  bool           `json:"changed"`           // whether the request changed the document
	Revision uint64         `json:"revision,omitzero"` // revision of the document, if no new one was written
	Ahead    uint64         `json:"ahead,omitzero"`    // if a new one was written: the document's revision minus this record's
	Note     jsontext.Value `json:"note,omitzero"`     // additional result data; see [Origin]
	// copy of the document; omitted if too large, in which case a retry reads that revision
	Record jsontext.Value `json:"record,omitzero"`
}

// maxInlineBytes limits the total size of the document copies in the idempotency records of one
// write.
const maxInlineBytes = 64 << 10

// maxTriggerInlineBytes limits the document copy in a trigger's idempotency record, which is kept
// much longer.
const maxTriggerInlineBytes = 512

// inlines reports whether the idempotency records of n requests like o each get a copy of encoded.
func (s *Store[D]) inlines(o Origin, n int, encoded []byte) bool {
	return !s.codec.NoteOnly && n*len(encoded) <= maxInlineBytes && (!o.Trigger || len(encoded) <= maxTriggerInlineBytes)
}

func errRequestIDReused() *wire.Error {
	return wire.Errorf(wire.RequestIDReused, "this Muster-Request-Id was already used on this subject with a different body; use a new id")
}

// idempotencyEntries returns the idempotency records for a group of waiters that are written together.
// encoded is the document, whose entry must directly follow the returned entries in the batch.
func (s *Store[D]) idempotencyEntries(group []*waiter[D], encoded []byte) []Entry {
	n := 0
	for _, w := range group {
		if w.needsIdempotencyRecord() {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	entries := make([]Entry, 0, n+1)
	for _, w := range group {
		if !w.needsIdempotencyRecord() {
			continue
		}
		rec := idempotencyRecord{Digest: w.origin.Digest, Changed: w.changed, Ahead: uint64(n - len(entries)), Note: w.origin.note()}
		if s.inlines(w.origin, n, encoded) {
			rec.Record = encoded
		}
		entries = append(entries, s.idempotencyEntry(w, rec))
	}
	return entries
}

// needsIdempotencyRecord reports whether w's request has an id, is not a retry of another request
// in the same write, and was not rejected.
func (w *waiter[D]) needsIdempotencyRecord() bool {
	return w.origin.MemoKey != "" && w.duplicateOf == nil && w.rejection == nil
}

func (s *Store[D]) idempotencyEntry(w *waiter[D], rec idempotencyRecord) Entry {
	e := Entry{Key: w.origin.MemoKey, Value: rec.encode(), Follows: w.rejectedAt, TTL: s.cfg.MemoTTL}
	if w.origin.Trigger || w.origin.Lasting {
		e.TTL = TriggerIdempotencyTTL
	}
	return e
}

// encode builds the JSON by hand, because an encoder would parse the embedded document again.
func (rec idempotencyRecord) encode() []byte {
	b := make([]byte, 0, len(rec.Record)+len(rec.Note)+len(rec.Digest)+104)
	b = append(b, `{"digest":"`...)
	b = append(b, rec.Digest...) // hexadecimal, so it needs no escaping
	b = append(b, `","changed":`...)
	b = strconv.AppendBool(b, rec.Changed)
	if rec.Revision != 0 {
		b = strconv.AppendUint(append(b, `,"revision":`...), rec.Revision, 10)
	}
	if rec.Ahead != 0 {
		b = strconv.AppendUint(append(b, `,"ahead":`...), rec.Ahead, 10)
	}
	if len(rec.Note) > 0 {
		b = append(append(b, `,"note":`...), rec.Note...)
	}
	if len(rec.Record) > 0 {
		b = append(append(b, `,"record":`...), rec.Record...)
	}
	return append(b, '}')
}

// storeUnchangedOutcome stores the idempotency record of a request that did not change the
// document. unchanged is the request's result, and encoded is the document. It returns unchanged,
// or the recorded outcome if the request already has a record.
func (s *Store[D]) storeUnchangedOutcome(w *waiter[D], unchanged Result[D], encoded []byte) (Result[D], error) {
	unchanged.Note = w.origin.note()
	rec := idempotencyRecord{Digest: w.origin.Digest, Revision: unchanged.Revision, Note: unchanged.Note}
	if unchanged.Revision != 0 && s.inlines(w.origin, 1, encoded) {
		rec.Record = encoded
	}
	entry := s.idempotencyEntry(w, rec)
	_, err := withRetries(context.Background(), s.log, func(context.Context) (uint64, error) {
		// It is sent alone, because a repeated request conflicts and would fail a batch.
		return s.batcher.write(&submission{entries: []Entry{entry}, alone: true})
	})
	if _, conflict := errors.AsType[*Conflict](err); !conflict {
		return unchanged, err
	}
	first, found, err := s.recall(w) // written by an earlier attempt, or by an unacknowledged copy of this write
	if w.rejectedAt > entry.Follows {
		return s.storeUnchangedOutcome(w, unchanged, encoded)
	}
	if !found {
		return unchanged, err
	}
	return first, nil
}

// finishRejected finishes a waiter whose change was rejected. If an earlier attempt of the same
// request succeeded, the waiter receives that outcome instead of the rejection.
func (s *Store[D]) finishRejected(w *waiter[D]) {
	if w.origin.Final && w.origin.MemoKey != "" && isLasting(wire.AsError(w.rejection)) {
		w.finish(s.storeRejection(w))
		return
	}

	first, found, err := s.Recall(w.origin)
	if !found && err == nil {
		err = w.rejection
	}
	w.finish(first, err)
}

// Recall returns the recorded outcome of an earlier attempt of the request. found is false if there
// is none or the request has no id. [Store.Update] detects a retry only for the key that it writes.
// A handler that also modifies other keys must therefore call Recall first and stop if found is
// true, or a retry would overwrite changes made to those keys since the first attempt.
func (s *Store[D]) Recall(origin Origin) (first Result[D], found bool, err error) {
	return s.recall(&waiter[D]{origin: origin})
}

// recall is [Store.Recall] for a queued change.
func (s *Store[D]) recall(w *waiter[D]) (first Result[D], found bool, err error) {
	origin := w.origin
	w.rejectedAt = 0
	if origin.MemoKey == "" {
		return first, false, nil
	}
	rev, err := Read(context.Background(), s.log, origin.MemoKey)
	if err != nil || rev.Absent() {
		return first, false, err
	}
	var rec idempotencyRecord
	// The embedded document may have duplicate field names if an operator edited it.
	if err := json.Unmarshal(rev.Value, &rec, jsontext.AllowDuplicateNames(true)); err != nil {
		return first, false, wire.Errorf(wire.CorruptRecord, "the idempotency record of this request cannot be decoded").Because(err).
			With("bucket", s.log.Bucket()).With("key", origin.MemoKey).With("revision", rev.Revision)
	}
	switch {
	case rec.Digest == rejectedDigest && origin.Final:
		return first, false, rec.rejection()
	case rec.Digest == rejectedDigest: // an operator has replayed the request, so it may succeed now
		w.rejectedAt = rev.Revision
		return first, false, nil
	case rec.Digest != origin.Digest:
		return first, false, errRequestIDReused()
	}
	r := Result[D]{Revision: rec.Revision, Changed: rec.Changed, Time: rev.Time, Note: rec.Note}
	if rec.Ahead > 0 {
		r.Revision = rev.Revision + rec.Ahead
	}
	if err := s.attachDocument(&r, rec.Record); err != nil {
		return first, false, err
	}
	return r, true, nil
}

// attachDocument sets r.Doc from encoded, the inline copy of the document. If encoded is nil, it
// reads revision r.Revision instead, and sets r.Partial if that is no longer stored.
func (s *Store[D]) attachDocument(r *Result[D], encoded []byte) (err error) {
	r.Doc = s.codec.New()
	if r.Revision == 0 || s.codec.NoteOnly {
		r.Partial = r.Revision != 0
		return nil
	}
	if encoded == nil {
		rev, err := ReadAt(context.Background(), s.log, r.Revision)
		if errors.Is(err, ErrGone) {
			r.Partial = true
			return nil
		}
		if err != nil || rev.Marker { // a tombstone has no document
			return err
		}
		encoded = rev.Value
	}
	if r.Doc, err = s.codec.Decode(encoded); err != nil {
		return fmt.Errorf("decode the document of an earlier attempt: %w", err)
	}
	return nil
}
