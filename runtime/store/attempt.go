package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/wire"
)

// This file builds the entries and headers of a write, and determines whether a write that failed or
// was not acknowledged has been stored. One write combines a group of changes to one document. It
// succeeds only if the key is still at its base, the revision that the new document was computed
// from. It can include idempotency records. The Decision of a change may add other keys to the
// write, and also headers if the change is alone in its group.

// attempt is a pending write that is ready to be sent to the bucket. Every resend uses the same
// entries and write id, so the write is stored at most once.
type attempt[D any] struct {
	pendingWrite[D]
	key     string
	writeID string  // unique id, sent as the CloudEvents id of the revision
	entries []Entry // in order: additional keys, idempotency records, the document itself
	log     Log
	began   time.Time // start of the retry budget, which excludes the wait for the first send
	queued  time.Time // when that wait began

	sent        bool // the changes are marked as in flight
	maybeStored bool // a send was not acknowledged
}

// newAttempt builds the entries of the write.
func (s *Store[D]) newAttempt(key string, p pendingWrite[D], began time.Time) *attempt[D] {
	id := s.cfg.NewID()
	entries := slices.Insert(append(s.idempotencyEntries(p.group, p.value), s.documentEntry(key, id, p)), 0, p.with...)
	return &attempt[D]{pendingWrite: p, key: key, writeID: id, entries: entries, log: s.log, began: began, queued: time.Now()}
}

// submission returns a for the batcher. A write that may be stored already goes alone, because it
// would then conflict with its earlier copy and fail a whole batch.
func (a *attempt[D]) submission() *submission {
	sub := &submission{entries: a.entries, alone: a.maybeStored, urgent: a.rebuilt && !a.sent, owner: a}
	for _, w := range a.group {
		deadline, ok := w.ctx.Deadline()
		if !ok {
			sub.deadline = time.Time{}
			break
		}
		if deadline.After(sub.deadline) {
			sub.deadline = deadline
		}
	}
	return sub
}

// throttled implements [submitter].
func (a *attempt[D]) throttled() {
	for _, w := range a.group {
		w.throttled.Store(true)
	}
}

// beforeSend checks that a is still wanted after its wait in the batcher, and marks its changes as
// in flight. It implements [submitter].
func (a *attempt[D]) beforeSend() error {
	waited := time.Since(a.queued)
	if !a.sent {
		a.began = a.began.Add(waited)
	}
	active, total := a.countWriters()
	switch {
	case a.maybeStored && active == 0:
		return errExpired()
	case !a.maybeStored && active < total:
		return errAbandoned
	case a.sent:
		return nil
	case a.base.epoch != a.log.Epoch() && waited > minQueueWait:
		return &Conflict{} // the bucket may have been recreated during the wait, so reread the base
	case !a.markSent():
		return errAbandoned
	}
	a.sent = true
	return nil
}

// documentEntry returns the entry that stores p's document, or the tombstone that deletes it.
func (s *Store[D]) documentEntry(key, writeID string, p pendingWrite[D]) Entry {
	e := Entry{Key: key, Value: p.value, Header: s.eventHeaders(key, writeID, p.base.last, p.time, p.group), Follows: p.base.last}
	for name, value := range p.group[0].decision.Header {
		e.Header[name] = []string{value}
	}
	if p.removed {
		markDeleted(e.Header)
		e.TTL = p.group[0].decision.MarkerTTL
	} else if s.codec.TTL != nil {
		e.TTL = s.codec.TTL(p.doc)
	}
	return e
}

// resolveFailure determines the outcome of an attempt that failed with err. It resends the attempt
// for as long as the attempt can still become the key's next revision, a caller is waiting and the
// retry budget lasts. Only the first copy to arrive is stored.
//
// It returns the document's new revision, or one of these errors:
//
//   - [*Conflict]: another write came first, and no copy of this write is or will be stored.
//   - [errAbandoned]: nothing was stored and a caller has stopped waiting. The remaining changes
//     must be written without that caller's change.
//   - Any other error is final. It has the detail outcome=unknown if the write may be stored.
func (s *Store[D]) resolveFailure(a *attempt[D], err error) (revision uint64, _ error) {
	for deadline := a.began.Add(retryBudget); ; revision, err = s.batcher.write(a.submission()) {
		_, conflict := errors.AsType[*Conflict](err)
		switch {
		case err == nil:
			return revision, nil
		case conflict && !a.maybeStored, errors.Is(err, errAbandoned):
			return 0, err
		case conflict: // the conflict may be with an earlier copy of this write
		case errors.Is(err, ErrUnacknowledged):
			a.maybeStored = true
		case isFinal(err):
			return 0, markUnknownIf(err, a.maybeStored)
		case overdue(s.log, deadline):
			return 0, markUnknownIf(unavailableError(s.log, err), a.maybeStored)
		default: // the write was not accepted, probably because of a leader election
			time.Sleep(retryInterval)
			continue
		}
		revision, status, err := s.readStatus(a, deadline)
		if err == nil && conflict && status == writePending {
			revision, status, err = s.statusAfterConflict(a, deadline)
		}
		switch {
		case err != nil:
			return 0, markUnknownIf(err, true)
		case status == writeStored:
			return revision, nil
		case status == writeSuperseded:
			return 0, &Conflict{Found: revision}
		case status == writeUnknown || overdue(s.log, deadline):
			return 0, wire.Errorf(wire.DeadlineExceeded, "a write was not acknowledged, and the key's history does not show whether it was stored").
				With("outcome", wire.Unknown)
		}
	}
}

// markUnknownIf returns a copy of err with the detail outcome=unknown if maybeStored is true, and
// err itself otherwise.
func markUnknownIf(err error, maybeStored bool) error {
	if !maybeStored {
		return err
	}
	e := *wire.AsError(err)
	e.Details = maps.Clone(e.Details)
	return e.With("outcome", wire.Unknown)
}

// writeStatus is the state of an unacknowledged write. It is inferred from the revision that
// follows the write's base.
type writeStatus int

const (
	writePending    writeStatus = iota // no revision follows the base; the write may still arrive
	writeStored                        // the next revision is this write
	writeSuperseded                    // the next revision is another write; this write can never be stored
	writeUnknown                       // the status cannot be determined, for example because revisions were purged
)

// statusAfterConflict determines the status of a write that was rejected with a conflict although
// no revision follows its base. Either another write is in flight, and the status is writePending,
// or the key of another entry of this write, such as an idempotency record, has changed. If another
// request changed that key, no copy of this write can ever be stored.
func (s *Store[D]) statusAfterConflict(a *attempt[D], deadline time.Time) (uint64, writeStatus, error) {
	for _, entry := range a.entries[:len(a.entries)-1] {
		if entry.Unconditional {
			continue
		}
		rev, err := withRetriesUntil(context.Background(), s.log, deadline, func(ctx context.Context) (Revision, error) {
			return s.log.Last(ctx, entry.Key)
		})
		if err != nil {
			return 0, writeUnknown, err
		}
		if rev.Revision == entry.Follows || entry.Follows == 0 && rev.Absent() {
			continue
		}
		// The entries are stored atomically. So if the document still has no new revision, another
		// write changed the entry's key.
		revision, status, err := s.readStatus(a, deadline)
		if err == nil && status == writePending {
			status = writeSuperseded
		}
		return revision, status, err
	}
	time.Sleep(retryInterval)
	return 0, writePending, nil
}

// readStatus reads the revision that follows the attempt's base, retrying until deadline. It
// returns that revision's number and the status of the attempt.
func (s *Store[D]) readStatus(a *attempt[D], deadline time.Time) (uint64, writeStatus, error) {
	rev, err := withRetriesUntil(context.Background(), s.log, deadline, func(ctx context.Context) (Revision, error) {
		return s.log.After(ctx, a.key, a.base.last)
	})
	switch {
	case err != nil:
		return 0, writeUnknown, err
	case rev.Revision == 0:
		return 0, writePending, nil
	case rev.First(wire.HeaderCEID) == a.writeID:
		return rev.Revision, writeStored, nil
	case rev.Purge, rev.First(wire.HeaderCEPrevious) != "" && rev.First(wire.HeaderCEPrevious) != strconv.FormatUint(a.base.last, 10):
		return rev.Revision, writeUnknown, nil // the revision directly after the base has been removed
	default:
		return rev.Revision, writeSuperseded, nil
	}
}

// eventHeaders returns the headers of a new revision, which form a CloudEvent in binary mode whose
// id is writeID. previous is the write's base, and at its time if not zero. The user, request id, cause, trace and hops are
// those of the first change in the group that modified the document.
func (s *Store[D]) eventHeaders(key, writeID string, previous uint64, at time.Time, group []*waiter[D]) map[string][]string {
	if s.cfg.EventType == "" { // not an event: only the headers needed to recognize the write later
		return map[string][]string{
			wire.HeaderCEID: {writeID}, wire.HeaderCEPrevious: {strconv.FormatUint(previous, 10)},
		}
	}
	h := newHeaderBuilder()
	h.set(wire.HeaderCESpecVersion, "1.0")
	h.set(wire.HeaderCEID, writeID)
	h.set(wire.HeaderCESource, wire.EventSource(s.log.Bucket()))
	h.set(wire.HeaderCEType, s.cfg.EventType)
	if typed, ok := wire.UnescapeKey(key); ok {
		key = wire.EncodeHeader(typed)
	}
	h.set(wire.HeaderCESubject, key)
	h.set(wire.HeaderCETime, cmp.Or(at, s.cfg.Now()).UTC().Format(time.RFC3339Nano))
	h.set(wire.HeaderCEDataContentType, wire.ContentTypeJSON)
	h.set(wire.HeaderCEPrevious, strconv.FormatUint(previous, 10))
	changes := 0
	var ids []string
	for _, w := range group {
		if w.duplicateOf != nil || w.rejection != nil || !w.changed {
			continue
		}
		if w.origin.RequestID != "" && len(ids) < wire.RequestIDsMax {
			ids = append(ids, w.origin.RequestID)
		}
		if changes++; changes > 1 {
			continue
		}
		h.set(wire.HeaderCEAuthID, wire.EncodeHeader(w.origin.By))
		h.set(wire.HeaderCERequestID, wire.EncodeHeader(w.origin.RequestID))
		h.set(wire.HeaderCECausationID, wire.EncodeHeader(w.origin.Cause))
		h.set(wire.HeaderCETraceparent, wire.EncodeHeader(w.origin.Trace))
		if w.origin.Hops > 0 {
			h.set(wire.HeaderCEHops, strconv.Itoa(w.origin.Hops))
		}
	}
	if changes > 1 {
		h.set(wire.HeaderCEChanges, strconv.Itoa(changes))
		h.set(wire.HeaderCERequestIDs, wire.EncodeHeader(strings.Join(ids, ",")))
	}
	return h.byName
}

// headerBuilder builds a header map with few allocations, because every write needs one.
type headerBuilder struct {
	byName map[string][]string
	values []string // backing array shared by all value slices in byName
}

// typicalHeaders is an upper bound on the header count of nearly all revisions, including the
// headers that the [Log] adds. A map sized for one more entry would be twice as large.
const typicalHeaders = 14

func newHeaderBuilder() headerBuilder {
	return headerBuilder{make(map[string][]string, typicalHeaders), make([]string, 0, typicalHeaders)}
}

// set adds a header unless value is empty.
func (h *headerBuilder) set(name, value string) {
	if value != "" {
		h.values = append(h.values, value)
		n := len(h.values)
		h.byName[name] = h.values[n-1 : n : n]
	}
}
