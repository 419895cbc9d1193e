package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/reserve"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

const (
	cursorPrefix = custom.CursorPrefix
	eventsPoll   = 250 * time.Millisecond
	// A cursor is saved with every send. Without sends, it is saved after saveMoved if it has moved,
	// and otherwise after saveIdle.
	saveMoved = 5 * time.Second
	saveIdle  = 10 * time.Minute
	// headerExact marks a cursor whose writer stores no sends ahead of it. After any other cursor, the outbox may
	// have had some sends of the following events, so those must use the outbox too.
	headerExact = "Muster-Exact"
)

// reaction reads one kind of events from the registry, and passes them to the function's reaction.
type reaction struct {
	*host
	kind    string
	started atomic.Pointer[string] // why the reaction has no stored cursor yet; "" once it has

	cursor    *custom.Cursor // nil if it must be read from the bucket
	revision  uint64         // of the stored cursor
	savedSeq  uint64
	exactFrom time.Time // the outbox has had no sends of later events
	isExact   bool      // see headerExact
	savedAt   time.Time
}

// check fails until the reaction has its starting point, because earlier changes never reach it.
func (r *reaction) check() spec.Check {
	c := spec.Check{Name: "reaction to " + r.kind, Detail: "not started yet"}
	if problem := r.started.Load(); problem != nil {
		c.OK, c.Detail = *problem == "", *problem
	}
	return c
}

// run processes events until ctx ends.
func (r *reaction) run(ctx context.Context) {
	drop := r.pause().Drop
	for ctx.Err() == nil {
		var more bool
		var err error
		switch hasStarted := r.check().OK; {
		case !hasStarted:
			if err = r.load(ctx); err != nil {
				r.started.Store(new(wire.AsError(err).Message))
			} else {
				r.started.Store(new(""))
			}
		case r.pause().Drop != drop: // the cursor is gone, and the next one must precede the events from now on
			latest := r.pause().Drop
			if r.load(ctx) == nil {
				drop = latest
			}
		case r.relays():
			more, err = r.step(ctx)
			if ctx.Err() == nil {
				r.problems.attempted(cursorPrefix+r.kind, "the reaction to "+r.kind, err)
			}
		default:
			r.cursor = nil
		}
		if !more {
			ctxtime.Sleep(ctx, eventsPoll)
		}
	}
}

// load reads the stored cursor. If there is none, it stores one at the end of the events.
func (r *reaction) load(ctx context.Context) error {
	key := cursorPrefix + r.kind
	stored, err := store.Read(ctx, r.bucket, key)
	if err != nil {
		return err
	}
	r.revision, r.savedAt = stored.Revision, time.Now()
	r.isExact = stored.First(headerExact) != ""
	r.exactFrom = time.Time{}
	if !r.isExact && !stored.Absent() {
		r.exactFrom = r.now().Add(time.Second) // the clocks of two servers differ
	}
	if stored.Absent() {
		page, err := r.read(ctx, custom.EventQuery{})
		if err != nil {
			return err
		}
		return r.save(ctx, page.Cursor, nil)
	}
	var cursor custom.Cursor
	if err := json.Unmarshal(stored.Value, &cursor); err != nil {
		return store.Corrupt(r.bucket.Bucket(), stored, err)
	}
	if r.cursor, r.savedSeq = &cursor, cursor.Seq; r.isHosted { // it may never run for saveIdle
		r.savedAt = stored.Time
	}
	return nil
}

func (r *reaction) read(ctx context.Context, query custom.EventQuery) (page custom.EventPage, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	err = r.askRegistry(ctx, custom.EventsSubject(r.def.Name, r.kind), query, &page)
	return page, err
}

func (r *reaction) mayBeExact(cursor custom.Cursor) bool {
	return r.lacksPendingKeys() == nil && !cursor.Time.Before(r.exactFrom)
}

// save stores entries together with the cursor, unless another replica has moved the cursor.
func (r *reaction) save(ctx context.Context, cursor custom.Cursor, entries []store.Entry) (err error) {
	value, err := encode("the cursor", cursor)
	if err != nil {
		return err
	}
	r.cursor = nil
	entry := following(wire.Revision{Revision: r.revision}, replacement(cursorPrefix+r.kind, value))
	r.isExact = r.mayBeExact(cursor)
	if r.isExact {
		entry.Header[headerExact] = []string{"true"}
	}
	r.revision, err = r.writeRevision(ctx, append(entries, entry))
	if _, isConflict := errors.AsType[*store.Conflict](err); isConflict {
		return wire.Errorf(wire.Contended, "another replica has moved the cursor")
	} else if err == nil {
		r.cursor, r.savedSeq, r.savedAt = &cursor, cursor.Seq, time.Now()
	}
	return err
}

// step processes one page of events, and reports whether more may be waiting.
func (r *reaction) step(ctx context.Context) (more bool, err error) {
	if r.cursor == nil {
		if err := r.load(ctx); err != nil {
			return false, err
		}
	}

	hasPendingKeys := r.lacksPendingKeys() == nil
	if r.isExact && !hasPendingKeys {
		return false, r.save(ctx, *r.cursor, nil)
	}
	page, err := r.read(ctx, custom.EventQuery{After: r.cursor})
	if err != nil {
		return false, err
	}
	var entries []store.Entry
	if page.Gap {
		e := wire.Errorf(wire.RevisionNotFound, "events of the kind %s since %s were discarded before the reaction could read them", r.kind, r.cursor.Time.Format(time.RFC3339))
		entry, err := outboxEntry([]core.Message{r.letters.DeadJob(jobReaction+r.kind, "gap-"+strconv.FormatInt(r.cursor.Time.UnixNano(), 36), "gap", []byte("{}"), e)})
		if err != nil {
			return false, err
		}
		entries = append(entries, entry)
	}

	room := &spaceClaim{space: r.space}
	defer func() { room.end(err == nil) }()
	for i, e := range page.Events {
		added, err := r.react(e)
		if errors.Is(err, errInexactCursor) && hasPendingKeys { // no earlier attempt has got past this event
			r.exactFrom = time.Time{}
			return r.saveAfter(ctx, page.Events[:i], entries)
		}
		if err != nil {
			return false, err
		}

		d := reserve.Demand{Amount: amountOf(added)}
		hasRoom := room.add(d, 0) == nil
		isFull := len(entries) >= batchEntries || amountOf(entries).Bytes >= batchBytes
		switch {
		case hasRoom && !isFull:
		case i == 0:
			err := r.space.await(ctx, d)
			return err == nil, err
		case r.isExact: // pending keys must be written with their cursor, so the page has to be shorter
			return r.saveAfter(ctx, page.Events[:i], entries)
		case len(entries) > 0: // the outbox may get ahead of the cursor, because the ids identify a repeat
			r.exactFrom = r.now().Add(time.Second)
			if err := r.write(ctx, entries...); err != nil {
				return false, err
			}
			entries, r.savedAt = nil, time.Time{}
		}
		entries = append(entries, added...)
	}

	if unsaved := time.Since(r.savedAt); len(entries) > 0 || r.isExact != r.mayBeExact(page.Cursor) || unsaved > saveIdle || unsaved > saveMoved && page.Cursor.Seq != r.savedSeq {
		err = r.save(ctx, page.Cursor, entries)
	} else {
		r.cursor = &page.Cursor
	}
	return page.More && err == nil, err
}

var errInexactCursor = wire.Errorf(wire.Unavailable, "the reaction still uses the outbox")

// saveAfter stores the entries of a page's first events, with the cursor that follows those. Only the registry
// knows that cursor.
func (r *reaction) saveAfter(ctx context.Context, events []custom.Event, entries []store.Entry) (more bool, err error) {
	page := custom.EventPage{Cursor: *r.cursor}
	if len(events) > 0 {
		page, err = r.read(ctx, custom.EventQuery{After: r.cursor, Limit: len(events)})
	}
	if err == nil && slices.EqualFunc(page.Events, events, func(a, b custom.Event) bool { return a.ID == b.ID }) {
		err = r.save(ctx, page.Cursor, entries)
	}
	return err == nil, err
}

// react returns the entries with the messages of the reaction to e. If the reaction fails, they hold a dead
// letter, so that one bad event blocks no other.
func (r *reaction) react(e custom.Event) (entries []store.Entry, err error) {
	in := core.Input{Key: core.KeyOf(e.Key), ID: e.ID, Time: r.now(), Hops: e.Hops, Trace: e.Trace}
	var messages []core.Message
	if err = wire.Errorf(wire.CorruptRecord, "%s", e.Error); e.Error == "" {
		messages, err = r.runReaction(in, e.Transition)
	}
	if err == nil {
		var lack error
		if !r.isExact {
			lack = cmp.Or[error](r.lacksPendingKeys(), errInexactCursor)
		}
		entries, err = r.messageEntries(messages, lack)
		if err == nil || wire.AsError(err).Retryable() {
			return entries, err
		}
	}
	if wire.AsError(err).Code == wire.Busy { // the event must wait for the guest, to keep its order
		return nil, err
	}

	if !isToken(e.Key) { // written by hand
		in.Key = "invalid"
	}
	body, encodeErr := json.Marshal(e.Transition)
	if encodeErr != nil {
		body = []byte("{}")
	}
	job := r.letters.DeadJob(jobReaction+r.kind, e.ID, in.Key, body, wire.AsError(err))
	if wire.AsError(err).Retryable() { // a later build has written the record, and the job waits for that build
		job.Failure = nil
	} else {
		r.log.Error("reaction failed", "kind", r.kind, "key", in.Key, "cause", err)
	}
	entry, err := outboxEntry([]core.Message{job})
	if err != nil { // the records are nested too deeply
		job.Body = []byte("{}")
		entry, err = outboxEntry([]core.Message{job})
	}
	return []store.Entry{entry}, err
}

func (r *reaction) runReaction(in core.Input, t custom.Transition) (_ []core.Message, err error) {
	endSpan := r.startSpan(&in.Trace, in.Key, in.ID, " on ", r.kind)
	defer func() { endSpan(err) }()
	defer r.problems.ended(r.problems.began(running{kind: "the reaction to ", name: r.kind, key: in.Key}))
	return r.def.Reactions[r.kind].Run(r.def, in, t)
}

// replay runs the reaction for a replayed dead letter. It does nothing if that has no event.
func (r *reaction) replay(ctx context.Context, id, key string, body []byte) error {
	var t custom.Transition
	if err := json.Unmarshal(body, &t); err != nil {
		return wire.Invalid("", "the body is not an event")
	}
	messages, err := r.runReaction(core.Input{Key: key, ID: id, Time: r.now()}, t)
	if err != nil {
		return err
	}
	return r.enqueue(ctx, messages)
}
