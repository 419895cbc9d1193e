package host

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/schema"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// ops returns the function's public ops, followed by view and list, and its private ops.
func (h *host) ops() (public, private []spec.Op) {
	for _, name := range slices.Sorted(maps.Keys(h.def.Ops)) {
		op := h.def.Ops[name]
		described := op.Describe(func(ctx context.Context, r core.Request, respond func(any, error)) { h.serve(ctx, op, r, respond) })
		if op.Kind == core.Private {
			private = append(private, described...)
		} else {
			public = append(public, described...)
		}
	}
	view := spec.NewHotOp[struct{}, viewReply](spec.Op{
		Name: "view", Description: "show the record of one " + h.def.Key, IDs: []string{h.def.Key}, TextKey: true,
		Codes: []wire.Code{wire.RecordNotFound, wire.CorruptRecord},
	}, h.view)
	// The schema describes the function's own record type.
	fields := slices.Collect(reflect.TypeFor[viewReply]().Fields())
	fields[len(fields)-1].Type = h.def.Record
	view = view.WithTypes(reflect.TypeFor[struct{}](), reflect.StructOf(fields))
	if h.def.RecordSchema != nil {
		view.ReplySchema = schema.Of(reflect.TypeFor[viewReply](), true)
		view.ReplySchema.Properties.Set("record", h.def.RecordSchema)
	}
	return append(public, view, spec.NewOp[wire.Page, listReply](spec.Op{Name: "list", Description: "list the keys of the records"}, h.list)), private
}

// encodedReply is a reply that is JSON already.
type encodedReply []byte

// AppendJSON implements [payload.Appender].
func (r encodedReply) AppendJSON(b []byte) []byte { return append(b, r...) }

// serve runs a request or a trigger without blocking.
func (h *host) serve(ctx context.Context, op *core.Op, r core.Request, respond func(any, error)) {
	in := core.Input{Key: r.Key, Hops: r.Origin.Hops, Caller: r.Caller, Trace: r.Origin.Trace}
	switch {
	case op.Kind == core.Private:
		in.ID = runID(r.Origin.Cause)
	case (r.Origin.Trigger || r.Origin.Lasting) && r.Origin.MemoKey != "":
		in.ID = h.seededID(r.Origin.MemoKey + r.Origin.Digest)
	default: // a caller may use a request id again once it has expired
		in.ID = rand.Text()
	}
	if op.Kind == core.ReadOnly {
		go func() { respond(h.read(ctx, op, in, r.Body)) }()
	} else {
		h.change(ctx, op, in, r, respond)
	}
}

func (h *host) read(ctx context.Context, op *core.Op, in core.Input, body []byte) (encodedReply, error) {
	stored, err := h.records.View(ctx, wire.EscapeKey(in.Key))
	if err != nil {
		return nil, h.explain(in.Key, err, false)
	}
	out, _, err := h.run(op, in, *stored.Doc, stored.Time, body)
	return out.Reply, err
}

// change stores the outcome of an op. The reply is stored as the note of its idempotency record.
func (h *host) change(ctx context.Context, op *core.Op, in core.Input, r core.Request, respond func(any, error)) {
	var reply []byte
	if !r.Origin.Trigger {
		r.Origin.Note = &reply
	}
	room := &spaceClaim{space: h.space}
	var written atomic.Uint32 // a request that times out is answered while decide may still run
	// The store confirms a failure by running the change again. A handler that has used up its CPU time must
	// not do that twice.
	var failure error
	var failedOn []byte
	decide := func(record *core.Record, at store.Position) (v store.Decision, err error) {
		if failure != nil && bytes.Equal(record.Value, failedOn) {
			return v, failure
		}
		out, now, err := h.run(op, in, *record, at.Time, r.Body)
		if err != nil {
			if e := wire.AsError(err); e.Code == wire.Internal || e.Retryable() {
				failure, failedOn = err, record.Value
			}
			return v, err
		}
		if limit := h.bus.MaxValue() - idempotencyOverhead; len(out.Reply) > limit {
			return v, store.TooLarge("the reply", len(out.Reply), limit)
		}

		next := *record
		v, err = h.apply(&next, in.Key, now, out)
		if err != nil {
			return v, err
		}

		d := demandOf(*record, next, v)
		if r.Origin.MemoKey != "" {
			d.Bytes += int64(len(out.Reply) + idempotencyOverhead)
		}
		if r.Origin.Trigger && r.Origin.By == wire.ByTrigger+custom.Source(h.def.Name) { // it comes from the outbox
			d.Depth = max(in.Hops, 1)
		}
		room.reset()
		if err := room.add(d, 0); err != nil {
			return store.Decision{}, err
		}

		*record, reply = next, out.Reply
		written.Store(kindsOf(v.With))
		return v, nil
	}
	finish := func(note []byte, err error) {
		err = h.explain(r.Key, err, r.Origin.Trigger)
		if r.Origin.Trigger {
			h.problems.delivered(r.Origin.RequestID, "a send or trigger for "+op.Name, r.Header, err)
		}
		respond(encodedReply(note), err)
	}
	h.records.DecideThen(ctx, wire.EscapeKey(r.Key), r.Origin, decide, func(result store.Result[*core.Record], err error) {
		room.end(err == nil)
		h.wrote(result.Revision, written.Load())
		if err == nil {
			finish(result.Note, nil)
			return
		}

		d, lacksSpace := lackOfSpace(err)
		if !lacksSpace {
			finish(nil, err)
			return
		}
		go func() {
			if err := h.space.await(ctx, d); err != nil {
				finish(nil, err)
				return
			}
			h.change(ctx, op, in, r, respond)
		}()
	})
}

// run runs a handler on a record that last changed at the given time. It returns the handler's time,
// which is no earlier, although the replicas' estimates of the server's clock differ.
func (h *host) run(op *core.Op, in core.Input, record core.Record, changed time.Time, body []byte) (core.Outcome, time.Time, error) {
	if in.Time = h.now(); changed.After(in.Time) {
		in.Time = changed.UTC()
	}
	if h.def.Expired(changed, in.Time) {
		record = core.Record{}
	}
	defer h.problems.ended(h.problems.began(running{kind: "the handler of ", name: op.Name, key: in.Key}))
	out, err := op.Run(h.def, in, record, body)
	return out, in.Time, err
}

// idempotencyOverhead is the space that an idempotency record needs besides the reply.
const idempotencyOverhead = 256

// apply sets record to the outcome of a handler, unless that fails, and returns what to write. Actions
// for a key without a record are written with a tombstone, whose revision orders them.
func (h *host) apply(record *core.Record, key string, now time.Time, out core.Outcome) (v store.Decision, err error) {
	if !out.Changed {
		return v, nil
	} else if err := h.readable.allowsChanges(); err != nil {
		return v, err
	}
	v = store.Decision{Changed: true, Removed: out.Record.Value == nil, Time: now}
	add := func(e store.Entry, encodeErr error) { v.With, err = append(v.With, e), cmp.Or(err, encodeErr) }
	if len(out.Messages) > 0 {
		v.With, err = h.messageEntries(out.Messages, h.lacksPendingKeys())
	}
	for name, t := range out.Timers {
		add(timerEntry(timerKey(key, name), t))
	}
	if v.Removed {
		add(timerEntry(timerKey(key, compactTimer), &core.Timer{Due: now.Add(compactAfter), Body: jsontext.Value("{}")}))
	}
	if err != nil {
		return store.Decision{}, err
	}
	*record = out.Record
	return v, nil
}

type viewReply struct {
	Key      string         `json:"key"`
	Revision uint64         `json:"revision"`
	Record   jsontext.Value `json:"record"`
}

func (h *host) view(ctx context.Context, r *spec.Request[struct{}], respond func(any, error)) {
	key := core.KeyOf(r.IDs[0])
	h.records.ViewThen(ctx, r.IDs[0], func(result store.Result[*core.Record], err error) {
		if err == nil && (result.Revision == 0 || h.def.Expired(result.Time, h.now())) {
			err = wire.Errorf(wire.RecordNotFound, "function %s has no record for the %s %s", h.def.Name, h.def.Key, key)
		}
		if err != nil {
			respond(nil, h.explain(key, err, false))
			return
		}
		answer := func() {
			record, err := h.def.Current(*result.Doc)
			respond(viewReply{key, result.Revision, record.Value}, err)
		}
		if result.Doc.IsOld() {
			go answer() // it waits for the guest
		} else {
			answer()
		}
	})
}
