package spec

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/invopop/jsonschema"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/wire"
)

// Op is one operation of a function. It is served on the subject muster.<function>.<op>, followed by
// one token for each of IDs. Create an Op with [NewOp] or [NewHotOp].
//
// An op that changes state can also be requested by a trigger. The op's handler writes to buckets
// through package store.
type Op struct {
	Name        string
	Description string
	IDs         []string    // names of the subject's parameters, such as "hive" and "agent"
	Changes     bool        // the op changes state
	Codes       []wire.Code // error codes that it can return, in addition to commonCodes
	Added       bool        // NATS users created by older releases lack permission for the op; see [Function.Added]
	Command     Command     // customizes the op's CLI command

	// Level, if not zero, is the cluster level below which the op is refused. A field of the request names its
	// own level with a struct tag, such as `muster_level:"5"`, and is refused only if it is set.
	Level int

	// Private means that operators and readers may not call the op, so it has no command. Only users
	// whose own permissions name its subject may.
	Private bool
	// Restricted means that readers may not call the op, although it changes nothing.
	Restricted bool
	// NoTrigger means that an op which changes state cannot be requested by a trigger, because
	// streams must not store its body.
	NoTrigger bool

	// The following fields are for the ops of custom functions.

	// TextKey means that the last of IDs is a key, escaped by [wire.EscapeKey], instead of a name.
	TextKey bool
	// ReadOnly means that the op is also served on the subject that readers may use.
	ReadOnly bool
	// Lenient means that unknown fields of the request are ignored.
	Lenient bool
	// WebhookSecret names the secret that signs the op's webhook deliveries; "" if it takes none.
	WebhookSecret string
	// Timeout, if not zero, replaces the timeout that the request asks for, and its limit.
	Timeout time.Duration
	// Destination is set for a job. It names what a job with the given body waits for, so that a
	// destination that is slow delays no other.
	Destination func(body []byte) string
	// ChecksLimits means that a trigger reaches the op even if it has expired or has too many hops, so that
	// the op can report that failure.
	ChecksLimits bool
	// Validate, if not nil, checks the request's body before it is decoded.
	Validate func(body []byte) error

	// RequestSchema and ReplySchema, if not nil, are published instead of the schemas of the op's Go types.
	RequestSchema, ReplySchema *jsonschema.Schema

	// Required rejects a request that lacks a field which its schema lists as required.
	Required    bool
	request     reflect.Type
	reply       reflect.Type
	nonBlocking bool // handle never blocks
	handle      func(ctx context.Context, in *Inbound, respond func(any, error))
}

// Triggerable reports whether a trigger can request the op.
func (o *Op) Triggerable() bool { return o.Changes && !o.NoTrigger }

// TakesRaw reports whether the op's request body is a [wire.Raw] instead of JSON.
func (o *Op) TakesRaw() bool { return o.request == reflect.TypeFor[wire.Raw]() }

// Hot reports whether the op's handler is non-blocking; see [NewHotOp].
func (o *Op) Hot() bool { return o.nonBlocking }

// Handle decodes a request and runs the op's handler. respond is called exactly once, with the
// reply or an error. For a non-blocking op, that may happen after Handle returns.
func (o *Op) Handle(ctx context.Context, in *Inbound, respond func(any, error)) {
	o.handle(ctx, in, respond)
}

// Request is a decoded request, as passed to a handler.
type Request[In any] struct {
	IDs    []string // validated values of the subject's parameters, in the order of [Op.IDs]
	Body   In
	Data   []byte       // Body before it was decoded
	Origin store.Origin // the requester and idempotency key, to pass to package store with a write
	API    int          // the API version: 1 or 2
	Header map[string][]string
	Caller string // see [Inbound.Caller]; set only for an op with a TextKey
}

// commonCodes are the error codes that every op can return.
var commonCodes = []wire.Code{
	wire.InvalidRequest, wire.UnsupportedAPIVersion, wire.TooLarge, wire.Internal, wire.Busy, wire.Unavailable, wire.DeadlineExceeded,
}

// NewOp returns o with handle as its handler. In is the type of the request body. Reply is used
// only for schemas and documentation, so the handler may return any value with the same JSON form.
//
// The handler does not deal with NATS. It receives validated names, a strictly decoded body, and a
// context that ends shortly before the caller's deadline. It returns the reply or a [*wire.Error].
// Any other error is reported to the caller as [wire.Internal].
func NewOp[In, Reply any](o Op, handle func(context.Context, *Request[In]) (any, error)) Op {
	return withHandler[In, Reply](o, nil, func(ctx context.Context, r *Request[In], respond func(any, error)) {
		respond(handle(ctx, r))
	})
}

// NewHotOp is like [NewOp] for a non-blocking handler, which suits ops with high request rates. The
// handler must call respond exactly once, either before it returns or later. It runs on the
// goroutine that receives requests, so that pending requests need no goroutine each, and it must
// return within microseconds.
//
// Requests with identical bodies may share one decoded value. The handler must not modify anything
// that the body points to.
func NewHotOp[In, Reply any](o Op, handle func(ctx context.Context, r *Request[In], respond func(any, error))) Op {
	o.nonBlocking = true
	return withHandler[In, Reply](o, new(Recent[In]), handle)
}

// withHandler returns o with a handler that decodes each request and passes it to handle. bodyCache
// is described at decodeRequest.
func withHandler[In, Reply any](o Op, bodyCache *Recent[In], handle func(context.Context, *Request[In], func(any, error))) Op {
	o.request, o.reply = reflect.TypeFor[In](), reflect.TypeFor[Reply]()
	highestLevel := max(o.Level, release.HighestField(o.request))
	o.handle = func(ctx context.Context, in *Inbound, respond func(any, error)) {
		r, err := decodeRequest(&o, in, bodyCache)
		if err == nil && highestLevel > in.Level.State().Level {
			err = o.requireLevels(in.Level, reflect.ValueOf(&r.Body))
		}
		if err != nil {
			respond(nil, err)
			return
		}
		handle(ctx, r, respond)
	}
	return o
}

// requireLevels returns an error if the op, or a field that body sets, is above the cluster's level.
func (o *Op) requireLevels(gate *release.Gate, body reflect.Value) error {
	if err := gate.Require(o.Level, "the op "+o.Name); err != nil {
		return err
	}
	return gate.RequireFields(body)
}

// decodeRequest converts in, which [Inbound.Parse] has accepted, into a handler's Request.
// bodyCache holds recently decoded bodies. It is nil if requests must not share bodies.
func decodeRequest[In any](o *Op, in *Inbound, bodyCache *Recent[In]) (*Request[In], error) {
	r := &Request[In]{IDs: in.ids, Data: in.Data, API: in.api, Header: in.Header}
	cacheable, cached := bodyCache != nil && len(in.Data) <= maxCachedBody, false
	if cacheable {
		r.Body, cached = bodyCache.Get(in.Data)
	}
	if raw, isRaw := any(&r.Body).(*wire.Raw); isRaw {
		*raw = in.Data
	} else if !cached {
		if err := o.decode(in.Data, &r.Body); err != nil {
			return nil, err
		}
		if cacheable {
			bodyCache.Put(in.Data, r.Body)
		}
	}
	in.Read = !o.TakesRaw() // the body is decoded, so a later InvalidRequest error comes from the handler
	r.Origin = store.Origin{RequestID: in.RequestID, Trace: in.trace, Cause: in.Cause, Trigger: in.Trigger, Hops: in.Hops}
	if o.TextKey {
		r.Caller = in.Caller()
	}
	if o.Changes {
		r.Origin.Lasting = in.Header[wire.HeaderExpires] != nil
		r.Origin.Final = in.Header[custom.HeaderFinal] != nil
		r.Origin.By = in.Author()
		if in.By == "" && (strings.HasPrefix(r.Origin.By, wire.ByRollout) || strings.HasPrefix(r.Origin.By, wire.ByApp)) {
			r.Origin.Cause = r.Origin.By
		}
	}
	if in.RequestID != "" && o.Changes {
		// The digest lets the store detect a request id that is reused with a different body.
		digest, err := payload.Digest(r.Body)
		if err != nil {
			return nil, err
		}
		r.Origin.Digest, r.Origin.MemoKey = digest, wire.IdempotencyKey(o.Name, in.ids, in.RequestID)
		if in.Trigger {
			r.Origin.MemoKey = wire.TriggerIdempotencyKey(o.Name, in.ids, in.RequestID)
		}
	}
	return r, nil
}

// Check returns an error if the op would reject a request's body as malformed.
func (o *Op) Check(body []byte) error { return o.decode(body, reflect.New(o.request).Interface()) }

func (o *Op) decode(body []byte, into any) (err error) {
	if o.Validate != nil {
		if err := o.Validate(body); err != nil {
			return err
		}
	}
	if o.Lenient {
		err = payload.DecodeLenient(body, into)
	} else {
		err = payload.Decode(body, into)
	}
	if err == nil && o.Required {
		err = payload.CheckRequired(body, o.request)
	}
	return err
}

// maxCachedBody is the size in bytes up to which decoded bodies are cached. Larger bodies are
// unlikely to repeat.
const maxCachedBody = 64

// AllCodes returns every error code that the op can return, sorted.
func (o *Op) AllCodes() []wire.Code {
	codes := append(slices.Clone(commonCodes), o.Codes...)
	slices.Sort(codes)
	return slices.Compact(codes)
}

// WithTypes returns o with the given types of request body and reply, and without a handler. It
// describes an op that another program serves.
func (o Op) WithTypes(request, reply reflect.Type) Op {
	o.request, o.reply = request, reply
	return o
}

// Types returns the Go types of the op's request body and reply.
func (o *Op) Types() (request, reply reflect.Type) { return o.request, o.reply }
