package fn

import (
	"context"
	"os"

	"muster/fn/internal/core"
	"muster/fn/internal/host"
	"muster/wire"
)

// Function is a function whose records have the type R. Define its ops before you call
// [Function.Main], which reports any mistake in the definitions.
type Function[R any] struct{ def *core.Function }

// New returns a function without ops. name is the second token of its subjects. key is the word for
// what a record describes, such as "pool", for help texts and errors.
func New[R any](name, key string) *Function[R] { return &Function[R]{core.New[R](name, key)} }

// Change adds an op, which is served on muster.<function>.<op>.<key>. help describes it in a few words.
//
// handler gets the key's record, or the zero value if there is none, and modifies it in place. If it
// returns an error or panics, nothing is stored or sent. The caller sees an error from [Code] or
// [Invalid]. Any other error is logged, and the caller gets the code Internal.
//
// A request that leaves the record as it was, and takes no action through its Call, stores no revision.
func Change[R, In, Out any](f *Function[R], op, help string, handler func(c *Call, record *R, in In) (Out, error)) {
	core.AddOp(f.def, op, help, func(c *core.Call, record *R, in In) (Out, error) { return handler(newCall(c), record, in) })
}

// Effect adds a handler that may do I/O. It runs after a change that called [Call.Effect] has been
// stored, at least once, and has 30 s. id is the same in every attempt, so pass it on as an
// idempotency key. key is that of the record.
//
// A failed effect is retried for 24 hours, and then dead-lettered. An error from [Code] with a status
// other than 503 is dead-lettered at once.
func Effect[R, In any](f *Function[R], name string, handler func(ctx context.Context, id, key string, in In) error) {
	core.AddEffect(f.def, name, handler)
}

// Source names a kind of events, whose records decode into T. For the events of a custom function,
// convert its name, as in fn.Source[Pool]("ipam"). T needs only the fields that you read.
type Source[T any] string

// Sources of the built-in functions' events. The key of an event is the name of the rack or hive.
const (
	Racks Source[wire.RackRecord]  = "rack"
	Hives Source[wire.Declaration] = "hive" // only the field Agents is set
)

// On adds a reaction, which is called for each event of a source, in order, with the record before
// and after the change. A record that does not exist is the zero value. The reaction can call
// [Call.Send] and [Call.Effect], and each event's sends are stored exactly once.
//
// A reaction begins with the changes that follow its first start. Concurrent changes may share an
// event, so it can miss a state that the record only passed through.
func On[R, T any](f *Function[R], source Source[T], reaction func(c *Call, before, after T)) {
	core.AddReaction(f.def, string(source), func(c *core.Call, before, after T) { reaction(newCall(c), before, after) })
}

// Sends declares the ops of other functions that f sends to, such as "declare.set". A replica whose
// NATS user may not send to them is not ready.
func (f *Function[R]) Sends(ops ...string) { f.def.AddSends(ops) }

// Main serves f until the process gets SIGINT or SIGTERM, finishes the requests in flight, and exits.
// It parses the flags of package flag, to which it adds the connection flags of the muster command.
func (f *Function[R]) Main() { os.Exit(host.Main(f.def)) }

func (f *Function[R]) definition() *core.Function { return f.def }

func init() {
	core.Of = func(f any) *core.Function { return f.(interface{ definition() *core.Function }).definition() }
}
