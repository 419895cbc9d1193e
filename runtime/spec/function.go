package spec

import (
	"context"
	"slices"
	"strings"

	"muster/wire"
)

// Function describes one function: its ops and every resource that it uses. The running service, its
// schemas, metrics, NATS permissions and documentation are all derived from this value.
//
// There are two kinds. A control plane function, such as declare, runs in interchangeable replicas.
// A per-machine function runs once on each managed machine, and has an Instance.
type Function struct {
	// Name is the second token of the function's subjects: muster.<name>.<op>.
	Name string
	// Instance holds the subject tokens that identify the machine of a per-machine function. They come
	// between the name and the op, as in muster.sled.<part>.<serial>.<op> for a sled. Instance is
	// empty for a control plane function.
	Instance    []string
	Version     string // strict SemVer
	Description string
	Ops         []Op
	Buckets     []Use                   // buckets that the function uses as a whole
	Keys        []Key                   // individual keys that it may read or write
	Workers     []Worker                // background work on the keys of its buckets
	Gauges      []Gauge                 // Prometheus gauges
	Asks        []Ask                   // requests that it sends to other functions
	Hears       []Subscription          // subjects that it subscribes to, besides those of its ops
	Tasks       []func(context.Context) // goroutines that run for as long as it is served
	Ready       func() []Check          // additional checks for /readyz; may be nil
	Glance      *StatusSection          // its section of `muster status`; may be nil
	Metadata    map[string]string       // additions to the metadata of its NATS micro service

	// Inspects lists buckets of optional functions. The function's replicas report which of them hold
	// records, so that `muster status` can tell a missing function from an unused one.
	Inspects []BucketSpec

	// AfterRestore, if not nil, makes the function's records safe to serve after they were restored
	// from a backup. It runs before any function is served, and again with the same id if it fails.
	AfterRestore func(ctx context.Context, id string) error

	// Added marks a function whose permissions older NATS users lack, because Muster's earliest
	// releases did not grant them. A replica with such a user cannot serve the function, but still
	// becomes ready, and /readyz lists the missing permissions. The parts of a function ([Op],
	// [Use], [Key] and [Ask]) have the same flag.
	Added bool

	// Custom marks a custom function. It is not trusted like the built-in ones, so the registry
	// creates its streams and consumers.
	Custom bool

	// Schemas, if not nil, replaces the schemas of the ops' Go types. It is set for a function that
	// another program serves.
	Schemas *Schemas

	// Jobs are ops of a custom function that only triggers can request. They have their own consumer.
	Jobs []Op

	// PrivateOps are like Jobs, but share the consumer of Ops, so that slow jobs do not delay them.
	PrivateOps []Op

	// Postponed, if not nil, is called with each trigger of a custom function that is retried because
	// this build does not know its op or its fields. Another build may.
	Postponed func(in *Inbound, reason *wire.Error)

	// Paused, if not nil, reports whether the triggers and jobs of a custom function must wait.
	Paused func() bool

	// Provisions means that the function creates and reads the streams of custom functions.
	Provisions bool

	// Replays means that the function reads and deletes dead letters, and may publish any trigger.
	Replays bool

	// Preferred, if not nil, is called with whether this replica should do the function's background
	// writes. That is true of the preferred writer, and of all replicas while there is none. It is
	// called several times a second, and must not block.
	Preferred func(bool)
}

// Key declares access to one key of a bucket, or to the keys that match a wildcard. It grants no
// permission to create the bucket or to use its other keys.
type Key struct {
	Bucket string
	Key    string // may contain wildcards
	Writes bool   // true to write the key, false to watch it
	Added  bool   // see [Function.Added]
}

// Ask declares that a function sends requests to an op of another function.
type Ask struct {
	Function string // name of the other function
	Subject  string // the request subject; may contain wildcards
	Added    bool   // see [Function.Added]
}

// Subscription declares a subscription. NATS users of older releases lack the permission for it.
type Subscription struct {
	Subject string // may contain wildcards
	Replies string // the subjects on which the function answers those messages; "" if it does not
}

// ErrSilent means that a request got no reply. The request may or may not have been executed.
var ErrSilent = wire.ErrSilent

// Path returns the tokens between "muster" and the op in the function's subjects: the name,
// followed by the instance.
func (f *Function) Path() string { return strings.Join(append([]string{f.Name}, f.Instance...), ".") }

// Use declares that a function reads a bucket. Its flags declare further kinds of access, each of
// which needs additional NATS permissions.
type Use struct {
	Bucket BucketSpec
	Writes bool // the function writes to the bucket
	Views  bool // it reads through Store.View, whose cache needs a JetStream consumer on the bucket
	Log    bool // it writes through a raw store.Log, and so stores no records to deduplicate retries
	Mirror bool // it keeps a continuously updated copy in memory (not a JetStream mirror)
	Index  bool // it keeps an in-memory index, which it updates on demand
	Chunks bool // it reads chunks from any server, and purges them
	Shown  bool // read-only users may watch the bucket's keys
	Added  bool // see [Function.Added]
}

// Eventful reports whether the function writes to the bucket and those writes are published as
// events.
func (u Use) Eventful() bool {
	return u.Writes && slices.ContainsFunc(u.Bucket.EventStream().Sources, func(b BucketSpec) bool { return b.Name == u.Bucket.Name })
}

// Triggerable reports whether the function accepts triggers. A control plane function does if one of
// its ops does, or if it has jobs, as every custom function has.
func (f *Function) Triggerable() bool {
	return len(f.Jobs) > 0 || len(f.Instance) == 0 && slices.ContainsFunc(f.Ops, func(o Op) bool { return o.Triggerable() })
}

// Acts reports whether op may have side effects, and so must not run after its caller has timed
// out. The ops of per-machine functions do not set [Op.Changes], which marks the ops that change
// state, so Acts assumes that all of them have side effects.
func (f *Function) Acts(op *Op) bool { return op.Changes || len(f.Instance) > 0 }

// Streams returns the streams that the function needs: the events stream if it produces events, and
// the trigger and dead-letter streams if it accepts triggers.
func (f *Function) Streams() []StreamSpec {
	var specs []StreamSpec
	if i := slices.IndexFunc(f.Buckets, Use.Eventful); i >= 0 {
		specs = append(specs, f.Buckets[i].Bucket.EventStream())
	}
	if f.Custom { // it may publish dead letters, but not inspect their stream
		specs = append(specs, Triggers)
	} else if f.Triggerable() {
		specs = append(specs, Triggers, Dead)
	}
	return specs
}

// ChecksCapture reports whether the function's readiness check searches for streams that capture
// its request subjects. Such a stream would reply to callers with its own acknowledgements.
// Per-machine functions skip the check, which needs permission to list all streams; the control
// plane function that calls them checks their subjects instead. Custom functions skip it too.
func (f *Function) ChecksCapture() bool { return len(f.Ops) > 0 && len(f.Instance) == 0 && !f.Custom }

// Check is the result of one readiness check, as shown by /readyz.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"` // describes the problem to an operator; "" if there is none
}

// Gauge describes a Prometheus gauge with one low-cardinality label, such as racks by state. Count
// is called on every scrape, so each replica exports current numbers. If Count fails, the gauge is
// omitted instead of being reported as 0.
type Gauge struct {
	Name   string
	Help   string
	Label  string   // the label's name
	Values []string // all values of the label, including those whose count is 0
	// Count returns the count for each label value.
	Count func(ctx context.Context) (map[string]int, error)
}
