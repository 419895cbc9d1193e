package spec

import (
	"cmp"
	"context"
	"reflect"
	"slices"

	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/wire"
)

// Op is one operation of a function. Make it with [NewOp].
type Op struct {
	Name        string
	Description string
	IDs         []string    // what the tokens behind the op in the subject name, e.g. "hive", "agent"
	Changes     bool        // it changes state, so that a trigger may ask for it
	Codes       []wire.Code // that it can answer, beside those that every op can
	Added       bool        // see [Function.Added]
	Command     Command     // what is special about it on the command line
	request     reflect.Type
	reply       reflect.Type
	hot         bool // handle does not wait
	handle      func(ctx context.Context, in *Inbound, answer func(any, error))
}

// Hot tells whether its handler does not wait; see [NewHotOp].
func (o *Op) Hot() bool { return o.hot }

// Handle has the handler take a request, and its outcome told to answer once.
func (o *Op) Handle(ctx context.Context, in *Inbound, answer func(any, error)) {
	o.handle(ctx, in, answer)
}

// Request is what a handler gets.
type Request[In any] struct {
	IDs    []string // the names from the subject, in the op's order, checked
	Body   In
	Origin store.Origin // for the store
	API    int          // 1 or 2
	Header map[string][]string
}

// common are the codes that every op can answer.
var common = []wire.Code{
	wire.InvalidRequest, wire.UnsupportedAPIVersion, wire.TooLarge, wire.Internal, wire.Busy, wire.Unavailable, wire.DeadlineExceeded,
}

// NewOp makes an op of a handler. Reply is what is said of the reply in schemas; a handler may return any value that
// encodes as it. A handler knows no NATS: it gets names and a body that were checked, and a context that ends a little
// before its caller's deadline, and returns the reply or a [*wire.Error]; any other error is Internal.
func NewOp[In, Reply any](o Op, handle func(context.Context, *Request[In]) (any, error)) Op {
	o.request, o.reply = reflect.TypeFor[In](), reflect.TypeFor[Reply]()
	o.handle = func(ctx context.Context, in *Inbound, answer func(any, error)) {
		r, err := request[In](&o, in, nil)
		if err != nil {
			answer(nil, err)
			return
		}
		answer(handle(ctx, r))
	}
	return o
}

// NewHotOp makes an op of a handler that does not wait: it hands its outcome to answer, then or later, exactly once. It
// runs on the goroutine that takes requests off the connection, so that a thousand requests under way need no goroutine
// each; what it does itself must take microseconds. What the body points to may be another request's too, and must not be
// changed.
func NewHotOp[In, Reply any](o Op, handle func(ctx context.Context, r *Request[In], answer func(any, error))) Op {
	o.request, o.reply, o.hot = reflect.TypeFor[In](), reflect.TypeFor[Reply](), true
	known := new(Recent[In])
	o.handle = func(ctx context.Context, in *Inbound, answer func(any, error)) {
		r, err := request(&o, in, known)
		if err != nil {
			answer(nil, err)
			return
		}
		handle(ctx, r, answer)
	}
	return o
}

// request reads what a handler gets. known has bodies that were read before, if they may be shared.
func request[In any](o *Op, in *Inbound, known *Recent[In]) (*Request[In], error) {
	r := &Request[In]{IDs: in.ids, API: in.api, Header: in.Header}
	share, ok := known != nil && len(in.Data) <= shortBody, false
	if share {
		r.Body, ok = known.Get(in.Data)
	}
	if !ok {
		if err := payload.Decode(in.Data, &r.Body); err != nil {
			return nil, err
		}
		if share {
			known.Put(in.Data, r.Body)
		}
	}
	in.Read = true
	r.Origin = store.Origin{RequestID: in.RequestID, Trace: in.trace, Cause: in.Cause}
	if o.Changes {
		r.Origin.By = cmp.Or(in.By, ByOf(in.Header))
		if name := in.First(wire.HeaderRollout); name != "" && r.Origin.By == "" && wire.ValidName(name) {
			r.Origin.By, r.Origin.Cause = wire.ByRollout+name, wire.ByRollout+name // so its write carries nobody else's change
		}
	}
	if in.RequestID != "" && o.Changes {
		digest, err := payload.Digest(r.Body)
		if err != nil {
			return nil, err
		}
		r.Origin.Digest, r.Origin.MemoKey = digest, wire.MemoKey(o.Name, in.ids, in.RequestID)
		if in.Trigger {
			r.Origin.MemoKey = wire.TriggerMemoKey(o.Name, in.ids, in.RequestID)
		}
	}
	return r, nil
}

// shortBody is the largest body that is likely to come again as it is, in bytes.
const shortBody = 64

// AllCodes lists every code the op can give, in order.
func (o *Op) AllCodes() []wire.Code {
	codes := append(slices.Clone(common), o.Codes...)
	slices.Sort(codes)
	return slices.Compact(codes)
}

// Types are those of its request and its reply.
func (o *Op) Types() (request, reply reflect.Type) { return o.request, o.reply }
