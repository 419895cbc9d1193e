package host

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nuid"

	"muster/fn/internal/core"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// ops returns the function's own ops, followed by view and list.
func (h *host) ops() (all []spec.Op) {
	for _, name := range slices.Sorted(maps.Keys(h.def.Ops)) {
		op := h.def.Ops[name]
		all = append(all, op.Describe(func(ctx context.Context, r core.Request, respond func(any, error)) { h.change(ctx, op, r, respond) }))
	}
	view := spec.NewHotOp[struct{}, viewReply](spec.Op{
		Name: "view", Description: "show the record of one " + h.def.Key, IDs: []string{h.def.Key}, Codes: []wire.Code{wire.RecordNotFound, wire.CorruptRecord},
	}, h.view)
	// The schema describes the function's own record type.
	fields := slices.Collect(reflect.TypeFor[viewReply]().Fields())
	fields[len(fields)-1].Type = h.def.Record
	view = view.WithTypes(reflect.TypeFor[struct{}](), reflect.StructOf(fields))
	return append(all, view, spec.NewOp[wire.Page, listReply](spec.Op{Name: "list", Description: "list the keys of the records"}, h.list))
}

// encodedReply is a reply that is JSON already.
type encodedReply []byte

// AppendJSON implements [payload.Appender].
func (r encodedReply) AppendJSON(b []byte) []byte { return append(b, r...) }

// change runs a request or a trigger. The reply is stored as the note of its idempotency record.
func (h *host) change(ctx context.Context, op *core.Op, r core.Request, respond func(any, error)) {
	in := core.Input{Key: r.Key, ID: nuid.Next(), Time: h.now(), Hops: r.Origin.Hops}
	var out core.Outcome
	if !r.Origin.Trigger {
		r.Origin.Note = &out.Reply
	}
	var hasActions atomic.Bool // a request that times out is answered while decide may still run
	decide := func(record *core.Record, _ store.Position) (v store.Decision, err error) {
		if out, err = op.Run(h.def, in, *record, r.Body); err != nil {
			return v, err
		} else if limit := h.bus.MaxValue() - idempotencyOverhead; len(out.Reply) > limit {
			return v, store.TooLarge("the reply", len(out.Reply), limit)
		}
		v = h.apply(record, in, out, r.Origin.Trace)
		hasActions.Store(len(v.With) > 0)
		return v, nil
	}
	h.records.DecideThen(ctx, r.Key, r.Origin, decide, func(result store.Result[*core.Record], err error) {
		if hasActions.Load() {
			h.wrote(result.Revision)
		}
		if r.Origin.Trigger {
			h.problems.delivered(r.Origin.RequestID, "a send or trigger for "+op.Name, r.Header, err)
		}
		respond(encodedReply(result.Note), err)
	})
}

// idempotencyOverhead is the space that an idempotency record needs besides the reply.
const idempotencyOverhead = 256

// apply sets record to the outcome of a handler, and returns what to write.
func (h *host) apply(record *core.Record, in core.Input, out core.Outcome, trace string) store.Decision {
	if !out.Changed {
		return store.Decision{}
	}
	*record = out.Record
	v := store.Decision{Changed: true, Removed: out.Deleted}
	if len(out.Messages) > 0 {
		v.With = append(v.With, outboxEntry(out.Messages, trace))
	}
	for name, t := range out.Timers {
		v.With = append(v.With, timerEntry(timerKey(in.Key, name), t))
	}
	if out.Deleted {
		v.With = append(v.With, timerEntry(timerKey(in.Key, compactTimer), &core.Timer{Due: in.Time.Add(compactAfter), Body: jsontext.Value("{}")}))
	}
	return v
}

// wrote wakes the background work after a write that may have added to it.
func (h *host) wrote(revision uint64) {
	h.lastWrite.Store(revision)
	signal(h.outboxWake)
	signal(h.timers.written)
}

type viewReply struct {
	Key      string         `json:"key"`
	Revision uint64         `json:"revision"`
	Record   jsontext.Value `json:"record"`
}

func (h *host) view(ctx context.Context, r *spec.Request[struct{}], respond func(any, error)) {
	key := r.IDs[0]
	h.records.ViewThen(ctx, key, func(result store.Result[*core.Record], err error) {
		if err == nil && result.Revision == 0 {
			err = wire.Errorf(wire.RecordNotFound, "function %s has no record for the %s %s", h.def.Name, h.def.Key, key)
		}
		if err != nil {
			respond(nil, err)
			return
		}
		respond(viewReply{key, result.Revision, result.Doc.Value}, nil)
	})
}

type listReply struct {
	Records []listLine `json:"records"`
	Next    string     `json:"next"`
}

type listLine struct {
	Key      string    `json:"key"`
	Revision uint64    `json:"revision"`
	Updated  time.Time `json:"updated"`
}

// list returns a page of keys. Deleted keys count towards the limit, so a page may be short.
func (h *host) list(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	limit, err := spec.CheckPage(r.Body, 1)
	if err != nil {
		return nil, err
	}
	keys, err := h.records.Keys(ctx)
	if err != nil {
		return nil, err
	}
	var page listReply
	keys, page.Next = spec.CutPage(keys, r.Body.After, limit)
	page.Records, err = parallel.Map(ctx, keys, func(ctx context.Context, key string) (listLine, error) {
		rev, err := store.Read(ctx, h.bucket, key)
		if rev.Absent() {
			return listLine{}, err
		}
		return listLine{key, rev.Revision, rev.Time}, err
	})
	page.Records = slices.DeleteFunc(page.Records, func(l listLine) bool { return l.Key == "" })
	return page, err
}
