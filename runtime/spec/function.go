package spec

import (
	"context"
	"slices"
	"strings"

	"muster/wire"
)

// Function is what a function is: a value that declares everything it touches. Micro service, decoding, schemas,
// metrics, permissions and documents are made from it.
type Function struct {
	Name        string   // as in the subject: muster.<name>.<op>
	Instance    []string // names between name and op, for what there is one of each: muster.sled.<part>.<serial>.<op>
	Version     string   // strict SemVer
	Description string
	Ops         []Op
	Buckets     []Use
	Keys        []Key // single keys, for one who is let at no more than those
	Workers     []Worker
	Gauges      []Gauge
	Asks        []Ask                   // requests that it sends itself
	Tasks       []func(context.Context) // what runs beside requests, from Serve until the service is stopped
	Ready       func() []Check          // lines of /readyz of its own; may be nil
	Glance      *Glance                 // its part of muster status and the board; may be nil

	// Added says that it came after the first release, whose NATS users may not do what it takes. A process with such a user is
	// ready without it, and /readyz tells what is missing. Parts of an older function say so for themselves.
	Added bool
}

// Key is a single key of a bucket that others make: one that is read, or one that is written.
type Key struct {
	Bucket string
	Key    string
	Writes bool
	Added  bool // see [Function.Added]
}

// Ask is an op of another function that a function asks for.
type Ask struct {
	Function string
	Subject  string // or the pattern of all of them
	Added    bool   // see [Function.Added]
}

// ErrSilent says that nobody answered a request in time. Whether it was carried out is not known.
var ErrSilent = wire.ErrSilent

// Path is what stands between muster and the op in the function's subjects.
func (f *Function) Path() string { return strings.Join(append([]string{f.Name}, f.Instance...), ".") }

// Use is a bucket that a function reads, and perhaps writes.
type Use struct {
	Bucket BucketSpec
	Writes bool
	Views  bool // with a store's View, which a feed confirms
	Log    bool // as a [store.Log] and not through a store, so that nothing is remembered of requests
	Mirror bool // as a [watch.Mirror]
	Index  bool // by an [index.Index]
	Shown  bool // to callers, who may follow its keys
	Added  bool // see [Function.Added]
}

// Eventful tells whether what the function writes there becomes events.
func (u Use) Eventful() bool {
	return u.Writes && slices.ContainsFunc(eventful, func(b BucketSpec) bool { return b.Name == u.Bucket.Name })
}

// Triggerable tells whether triggers can ask for anything of the function. What there is one of each, as a sled, has none.
func (f *Function) Triggerable() bool {
	return len(f.Instance) == 0 && slices.ContainsFunc(f.Ops, func(o Op) bool { return o.Changes })
}

// Acts tells whether an op must not be carried out once its caller has given up. Ops of what there is one of each do not say whether
// they change anything.
func (f *Function) Acts(op *Op) bool { return op.Changes || len(f.Instance) > 0 }

// Streams are those that the function needs.
func (f *Function) Streams() []StreamSpec {
	var specs []StreamSpec
	if slices.ContainsFunc(f.Buckets, Use.Eventful) {
		specs = append(specs, Events)
	}
	if f.Triggerable() {
		specs = append(specs, Triggers, Dead)
	}
	return specs
}

// ChecksCapture tells whether a function looks for streams that take its requests. What there is one of each does not: it
// would have to be let see the names of all streams; the function that asks it looks instead.
func (f *Function) ChecksCapture() bool { return len(f.Ops) > 0 && len(f.Instance) == 0 }

// Check is one line of /readyz.
type Check struct {
	Name   string `json:"name"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"` // what is wrong, for an operator; "" when nothing is
}

// Gauge counts what a function knows of, by one label of few values. It is counted when it is scraped, so that every
// replica shows what is there now. While it cannot be counted it is absent, which is not 0.
type Gauge struct {
	Name   string
	Help   string
	Label  string
	Values []string // of the label: all that there are, counted or not
	Count  func(ctx context.Context) (map[string]int, error)
}
