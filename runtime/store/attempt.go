package store

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/wire"
)

// attempt is a draft on its way to the log. What it stores is the same each time it is sent.
type attempt[D any] struct {
	draft[D]
	key     string
	writeID string
	entries []Entry   // other keys, what is remembered of requests with an id, then the record
	began   time.Time // patience counts from here
}

// launch makes an attempt of a draft; nil when somebody whose change is in it has given up just now.
func (s *Store[D]) launch(key string, d draft[D], began time.Time) *attempt[D] {
	if !d.launch() {
		return nil
	}
	id := s.cfg.NewID()
	entries := slices.Insert(append(s.memos(d.group, d.value), s.record(key, id, d)), 0, d.group[0].verdict.With...)
	return &attempt[D]{draft: d, key: key, writeID: id, entries: entries, began: began}
}

// record is the entry of a changed document.
func (s *Store[D]) record(key, writeID string, d draft[D]) Entry {
	e := Entry{Key: key, Value: d.value, Header: s.header(key, writeID, d.base.last, d.group), Follows: d.base.last}
	for name, value := range d.group[0].verdict.Header {
		e.Header[name] = []string{value}
	}
	if d.removes() {
		markDeleted(e.Header)
		e.TTL = d.group[0].verdict.MarkerTTL
	} else if s.codec.TTL != nil {
		e.TTL = s.codec.TTL(d.doc)
	}
	return e
}

// pursue finds out what became of an attempt that failed with err. It returns the record's revision; [*Conflict] when another write
// came first and nothing of ours is or will be stored; or an error that says whether the outcome is known. The same entries are sent
// again under the same write id for as long as they may still be the next revision: whichever copy arrives first is the one that
// counts. Nothing is sent again for nobody: with [errLapsed] the rest is to be written without those who have given up.
func (s *Store[D]) pursue(a *attempt[D], err error) (revision uint64, _ error) {
	unsure := false
	for end := a.began.Add(patience); ; revision, err = s.batches.write(a.entries) {
		_, lost := errors.AsType[*Conflict](err)
		switch {
		case err == nil:
			return revision, nil
		case lost && !unsure:
			return 0, err
		case lost: // perhaps to the first copy of ourselves
		case errors.Is(err, ErrUnsure):
			unsure = true
		case isFinal(err):
			return 0, withOutcome(err, unsure)
		case overdue(s.log, end):
			return 0, withOutcome(away(s.log, err), unsure)
		default: // nobody took it; likely a new leader is being chosen
			time.Sleep(retryEvery)
			if left, all := a.awaited(); left < all && !unsure {
				return 0, errLapsed
			} else if left == 0 {
				return 0, withOutcome(away(s.log, err), unsure)
			}
			continue
		}
		revision, landed, err := s.find(a, end)
		if err == nil && lost && landed == nobodys {
			revision, landed, err = s.findAgain(a, end)
		}
		switch {
		case err != nil:
			return 0, withOutcome(err, true)
		case landed == ours:
			return revision, nil
		case landed == others:
			return 0, &Conflict{Found: revision}
		case landed == unclear || overdue(s.log, end):
			return 0, wire.Errorf(wire.DeadlineExceeded, "no answer to a write, and no trace that tells whether it was stored").
				With("outcome", wire.Unknown)
		}
		if left, _ := a.awaited(); left == 0 {
			return 0, withOutcome(errTooLate(), true)
		}
	}
}

// withOutcome says of a failure after an unanswered write that the outcome is unknown.
func withOutcome(err error, unsure bool) error {
	if !unsure {
		return err
	}
	e := *wire.AsError(err)
	e.Details = map[string]any{}
	for k, v := range wire.AsError(err).Details {
		e.Details[k] = v
	}
	return e.With("outcome", wire.Unknown)
}

// What the revision behind the one that a write follows tells about the write.
type trace int

const (
	nobodys trace = iota // there is none: the write may still arrive
	ours                 // it is the write
	others               // it is another: the write can never be stored
	unclear              // revisions were removed: cannot tell
)

// findAgain is find for a write that was refused though nothing follows its base: another may be under way, or one of the memos
// in front of the record is there already. If that is an earlier request's, no copy of the write can ever be stored.
func (s *Store[D]) findAgain(a *attempt[D], end time.Time) (uint64, trace, error) {
	for _, m := range a.entries[:len(a.entries)-1] {
		var rev Revision
		err := insistUntil(context.Background(), s.log, end, func(ctx context.Context) (err error) {
			rev, err = s.log.Last(ctx, m.Key)
			return err
		})
		if err != nil {
			return 0, unclear, err
		}
		if rev.Revision == m.Follows || m.Follows == 0 && rev.Absent() {
			continue
		}
		revision, landed, err := s.find(a, end) // it is ours if the record came with it
		if err == nil && landed == nobodys {
			landed = others
		}
		return revision, landed, err
	}
	time.Sleep(retryEvery)
	return 0, nobodys, nil
}

// find looks for what was written behind an attempt's base, until end at the latest.
func (s *Store[D]) find(a *attempt[D], end time.Time) (uint64, trace, error) {
	var rev Revision
	err := insistUntil(context.Background(), s.log, end, func(ctx context.Context) (err error) {
		rev, err = s.log.After(ctx, a.key, a.base.last)
		return err
	})
	switch {
	case err != nil:
		return 0, unclear, err
	case rev.Revision == 0:
		return 0, nobodys, nil
	case rev.First(wire.HeaderCEID) == a.writeID:
		return rev.Revision, ours, nil
	case rev.Purge, rev.First(wire.HeaderCEPrevious) != "" && rev.First(wire.HeaderCEPrevious) != strconv.FormatUint(a.base.last, 10):
		return rev.Revision, unclear, nil // what stood between is gone
	default:
		return rev.Revision, others, nil
	}
}

// header makes the headers of a revision: a CloudEvent in binary mode, whose id is the write's.
func (s *Store[D]) header(key, writeID string, previous uint64, group []*waiter[D]) map[string][]string {
	if s.cfg.EventType == "" { // no event, but a write that is known again
		return map[string][]string{
			wire.HeaderCEID: {writeID}, wire.HeaderCEPrevious: {strconv.FormatUint(previous, 10)},
		}
	}
	h := newHeaders()
	h.set(wire.HeaderCESpecVersion, "1.0")
	h.set(wire.HeaderCEID, writeID)
	h.set(wire.HeaderCESource, wire.EventSource(s.log.Bucket()))
	h.set(wire.HeaderCEType, s.cfg.EventType)
	h.set(wire.HeaderCESubject, key)
	h.set(wire.HeaderCETime, s.cfg.Now().UTC().Format(time.RFC3339Nano))
	h.set(wire.HeaderCEDataContentType, wire.ContentTypeJSON)
	h.set(wire.HeaderCEPrevious, strconv.FormatUint(previous, 10))
	changes := 0
	var ids []string
	for _, w := range group {
		if w.sameAs != nil || w.refusal != nil || !w.changed {
			continue
		}
		if w.from.RequestID != "" && len(ids) < wire.RequestIDsMax {
			ids = append(ids, w.from.RequestID)
		}
		if changes++; changes > 1 {
			continue
		}
		h.set(wire.HeaderCEAuthID, wire.EncodeHeader(w.from.By))
		h.set(wire.HeaderCERequestID, wire.EncodeHeader(w.from.RequestID))
		h.set(wire.HeaderCECausationID, wire.EncodeHeader(w.from.Cause))
		h.set(wire.HeaderCETraceparent, wire.EncodeHeader(w.from.Trace))
	}
	if changes > 1 {
		h.set(wire.HeaderCEChanges, strconv.Itoa(changes))
		h.set(wire.HeaderCERequestIDs, wire.EncodeHeader(strings.Join(ids, ",")))
	}
	return h.byName
}

// headers are made for every write, so they are made with few allocations.
type headers struct {
	byName map[string][]string
	values []string
}

// maxHeaders is how many nearly all revisions have, those that the log adds included. A map for one more is twice as large.
const maxHeaders = 14

func newHeaders() headers {
	return headers{make(map[string][]string, maxHeaders), make([]string, 0, maxHeaders)}
}

// set sets a header that has a value.
func (h *headers) set(name, value string) {
	if value != "" {
		h.values = append(h.values, value)
		n := len(h.values)
		h.byName[name] = h.values[n-1 : n : n]
	}
}
