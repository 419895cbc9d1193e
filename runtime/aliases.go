package runtime

import (
	"context"

	"github.com/cloudevents/sdk-go/v2/event"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/kv"
	"muster/runtime/leader"
	"muster/runtime/link"
	"muster/runtime/payload"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/runtime/watch"
	"muster/wire"
)

// This file re-exports the most used names of the runtime's subpackages, so that most programs need
// to import only package runtime. Each original has the full documentation.

// Types that describe a function, and types for reading buckets.
type (
	Function        = spec.Function        // a function's ops and the resources that it uses
	Op              = spec.Op              // one op of a function
	Request[In any] = spec.Request[In]     // a decoded request, as passed to a handler
	Use             = spec.Use             // a function's access to a key-value bucket
	Key             = spec.Key             // a function's access to a single key
	Ask             = spec.Ask             // an op of another function that a function calls
	Worker          = spec.Worker          // a reconcile loop over the records of a bucket
	Attempt         = spec.Attempt         // the input of one step of a Worker
	Progress        = spec.Progress        // the result of one step of a Worker
	Gauge           = spec.Gauge           // a metric that is computed on each scrape
	Check           = spec.Check           // the result of one readiness check
	BucketSpec      = spec.BucketSpec      // the definition of a key-value bucket
	StreamSpec      = spec.StreamSpec      // the definition of a JetStream stream
	Permissions     = spec.Permissions     // the subjects that a NATS user needs
	AccountBoundary = spec.AccountBoundary // the subjects that cross the NATS account boundary
	Schemas         = spec.Schemas         // the JSON Schemas of a function
	OpSchemas       = spec.OpSchemas       // the JSON Schemas of one op
	Recent[V any]   = spec.Recent[V]       // a small cache of recently computed values
	Appender        = payload.Appender     // a reply that encodes itself as JSON
	Observation     = watch.Observation    // one observation of a watched key
	ChangeSet       = watch.ChangeSet      // a set of changed names, with a wake-up channel
	Mirror[T any]   = watch.Mirror[T]      // an in-memory copy of a bucket (not a JetStream mirror)
	Item[T any]     = watch.Item[T]        // one key of a Mirror
)

// The definitions of Muster's buckets and streams.
var (
	Wanted   = spec.Wanted   // bucket: each hive's declaration
	Reported = spec.Reported // bucket: each hive's report
	Racks    = spec.Racks    // bucket: the join progress of each rack
	Networks = spec.Networks // bucket: the network configs of racks
	Sleds    = spec.Sleds    // bucket: the sleds that are online
	Services = spec.Services // bucket: the definition and last known backends of each service
	Backends = spec.Backends // bucket: the leases of backends
	Resolved = spec.Resolved // bucket: each service's current lookup result, which expires unless rewritten
	Events   = spec.Events   // stream: one event for each revision of a record
	Triggers = spec.Triggers // stream: pending triggers
	Dead     = spec.Dead     // stream: dead letters
)

// ErrSilent means that a request had no responder or got no reply in time. The request may have
// been executed.
var ErrSilent = spec.ErrSilent

// AnswerWithin is the longest time after a request at which its reply may still be sent.
const AnswerWithin = spec.AnswerWithin

// MaxText is the size in bytes of the largest input that [Body] accepts.
const MaxText = payload.MaxText

// Body converts the contents of a JSON file to a request body. See [payload.FromText].
func Body(text []byte) ([]byte, error) { return payload.FromText(text) }

// NewOp returns o with its request type, reply type and handler set. See [spec.NewOp].
func NewOp[In, Reply any](o Op, handle func(context.Context, *Request[In]) (any, error)) Op {
	return spec.NewOp[In, Reply](o, handle)
}

// NewHotOp is like [NewOp] for a handler that never blocks and passes its result to a callback. See
// [spec.NewHotOp].
func NewHotOp[In, Reply any](o Op, handle func(ctx context.Context, r *Request[In], respond func(any, error))) Op {
	return spec.NewHotOp[In, Reply](o, handle)
}

// SchemasOf returns the JSON Schemas of fn's requests and replies. See [spec.SchemasOf].
func SchemasOf(fn Function) *Schemas { return spec.SchemasOf(fn) }

// AsyncAPI returns the AsyncAPI document that describes fns. See [spec.AsyncAPI].
func AsyncAPI(fns []Function, version string) ([]byte, error) { return spec.AsyncAPI(fns, version) }

// PermissionsOf returns the NATS permissions needed to serve fns. Here and below, inbox is the
// prefix of the user's reply subjects. See [spec.PermissionsOf].
func PermissionsOf(fns []Function, inbox string) Permissions { return spec.PermissionsOf(fns, inbox) }

// CallerPermissions returns the NATS permissions of a client of fns. If changes is false, the
// client is read-only. See [spec.CallerPermissions].
func CallerPermissions(fns []Function, changes bool, inbox string) Permissions {
	return spec.CallerPermissions(fns, changes, inbox)
}

// TriggerPermissions returns the NATS permissions needed to publish triggers for fns. See
// [spec.TriggerPermissions].
func TriggerPermissions(fns []Function, inbox string) Permissions {
	return spec.TriggerPermissions(fns, inbox)
}

// DeadPermissions returns the NATS permissions needed to list, replay and delete dead letters. See
// [spec.DeadPermissions].
func DeadPermissions(inbox string) Permissions { return spec.DeadPermissions(inbox) }

// AccountBoundaryOf returns the subjects that the clients' NATS account must import from the functions'
// account. inside and outside hold the permissions of the functions and of the clients. See
// [spec.AccountBoundaryOf].
func AccountBoundaryOf(inside, outside []Permissions) AccountBoundary {
	return spec.AccountBoundaryOf(inside, outside)
}

// CheckPage validates the pagination fields of a list request and returns the page size. names is
// the number of dot-separated tokens in each listed key. See [spec.CheckPage].
func CheckPage(p wire.Page, names int) (limit int, err error) { return spec.CheckPage(p, names) }

// CutPage returns up to limit of the sorted keys that follow after, and the cursor for the next
// page ("" on the last page). See [spec.CutPage].
func CutPage(keys []string, after string, limit int) (page []string, next string) {
	return spec.CutPage(keys, after, limit)
}

// Shorten truncates the longest texts in lines so that their JSON encoding shrinks by excess bytes.
// text selects the field of a line that may be truncated. Shorten returns the excess that remains.
// See [payload.Shorten].
func Shorten[K comparable, L any](lines map[K]L, text func(*L) *string, excess int) int {
	return payload.Shorten(lines, text, excess)
}

// Needed is the oldest nats-server version that Muster supports.
const Needed = server.Needed

// URL returns an [Options.Dial] function for a comma-separated list of NATS server URLs.
func URL(url string) func(...nats.Option) (*nats.Conn, error) { return link.URL(url) }

// ErrNotPermitted means that the NATS user lacks permission to read a key.
var ErrNotPermitted = watch.ErrNotPermitted

// NewChangeSet returns an empty [ChangeSet].
func NewChangeSet() *ChangeSet { return watch.NewChangeSet() }

// NewMirror returns an in-memory copy of a bucket, which stays empty until its Run method is
// called. parse decodes a value; a panic in parse is treated as a parse error. A group is the set
// of keys with the same first token. onChange is called after a group has changed, and keep reports
// whether a group's deleted keys are retained; both may be nil. See [watch.NewMirror].
func NewMirror[T any](b *Bus, spec BucketSpec, parse func([]byte) (T, error), onChange func(group string), keep func(group string) bool) *Mirror[T] {
	safeParse := func(value []byte) (v T, err error) {
		err = store.CatchPanic(func() (err error) { v, err = parse(value); return err })
		return v, err
	}
	return watch.NewMirror(b.link, spec.Name, spec.Records(), b.Bucket(spec), safeParse, onChange, keep)
}

// Bucket and Stream are this process's handles on a key-value bucket and a JetStream stream. See
// package kv.
type (
	Bucket = kv.Bucket
	Stream = kv.Stream
)

// Store returns a store that keeps documents of type D in the bucket k, using compare-and-set
// writes.
func Store[D any](k *Bucket, codec store.Codec[D]) *store.Store[D] { return kv.Store(k, codec) }

// Topology returns the configs of the JetStream streams and buckets that fns create, sorted by
// name. replicas is the JetStream replication factor.
func Topology(fns []Function, replicas int) []jetstream.StreamConfig {
	return kv.Topology(fns, replicas)
}

// EncodeEvent encodes a CloudEvent as NATS headers and a body. See [trigger.EncodeEvent].
func EncodeEvent(e event.Event) (header map[string][]string, body []byte, err error) {
	return trigger.EncodeEvent(e)
}

// DecodeEvent decodes a CloudEvent from NATS headers and a body. See [trigger.DecodeEvent].
func DecodeEvent(header map[string][]string, body []byte) (event.Event, error) {
	return trigger.DecodeEvent(header, body)
}

// FromDeadLetter converts a dead letter back to the original trigger, for replay. See
// [trigger.FromDeadLetter].
func FromDeadLetter(subject string, header nats.Header, data []byte) *nats.Msg {
	return trigger.FromDeadLetter(subject, header, data)
}

// Election is a leader election among the replicas that serve a function. See [leader.Election].
type Election = leader.Election
