package fn

import (
	"context"
	"os"
	"time"

	"muster/internal/fn/core"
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
// A missing record that the handler leaves at its zero value stays missing.
func Change[R, In, Out any](f *Function[R], op, help string, handler func(c *Call, record *R, in In) (Out, error)) {
	core.AddOp(f.def, core.Public, op, help, func(c *core.Call, record *R, in In) (Out, error) { return handler(newCall(c), record, in) })
}

// Read adds an op that stores nothing and takes no action, so users with the role reader may call it.
func Read[R, In, Out any](f *Function[R], op, help string, handler func(c *Call, record R, in In) (Out, error)) {
	core.AddOp(f.def, core.ReadOnly, op, help, func(c *core.Call, record *R, in In) (Out, error) { return handler(newCall(c), *record, in) })
}

// Private is like [Change] for an op that only the function's own sends, timers, schedules and results
// can request.
func Private[R, In any](f *Function[R], op string, handler func(c *Call, record *R, in In) error) {
	core.AddOp(f.def, core.Private, op, "", func(c *core.Call, record *R, in In) (struct{}, error) {
		return struct{}{}, handler(newCall(c), record, in)
	})
}

// Effect adds a handler that may do I/O. It runs after a change that called [Call.Effect] has been
// stored, at least once. id is the same in every attempt, so pass it on as an idempotency key. key is
// that of the record. ctx ends after 30 s, but Muster waits for the handler, and a late success counts.
//
// A failed effect is retried for 24 hours, and then dead-lettered. An error from [Code] with a status
// other than 503 is dead-lettered at once.
func Effect[R, In any](f *Function[R], name string, handler func(ctx context.Context, id, key string, in In) error) {
	EffectWithResult(f, name, core.EffectTimeout, func(ctx context.Context, id, key string, in In) (struct{}, error) {
		return struct{}{}, handler(ctx, id, key, in)
	})
}

// EffectWithResult is like [Effect], but the handler returns a result for [Call.ReplyTo], and each
// attempt has the given time limit, of up to 12 hours.
func EffectWithResult[R, In, Out any](f *Function[R], name string, limit time.Duration, handler func(ctx context.Context, id, key string, in In) (Out, error)) {
	core.AddEffect(f.def, name, limit, handler)
}

// Upgrade gives the record a new version, and says how to convert a record of the previous one. The
// first upgrade has the version 2, and the last one returns R. A stored record is converted whenever it
// is read, and is stored in the new version with its next change. Like a handler, convert must be pure.
//
// A build never overwrites a record of a version that it does not know.
func Upgrade[R, Old, New any](f *Function[R], version int, convert func(Old) New) {
	core.AddUpgrade(f.def, version, convert)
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

// Schedule requests an op with an empty body on the record key at recurring times. when is five-field
// cron with an optional IANA zone, such as "30 2 * * * Europe/Berlin", or an interval, such as "every 5m".
//
// Each tick is applied once, however many replicas run. Ticks that were missed become one, and a failed
// tick does not end the schedule. Add the op first.
func (f *Function[R]) Schedule(when, op, key string) { f.def.AddSchedule(when, op, key) }

// Subscribe passes the messages on an application's NATS subject, such as "git.push.*", to an op. Each is
// JSON or a CloudEvent, and its key is what the wildcards match. Messages wait while the function is down.
// Add the op first. From then on, it ignores unknown fields.
func (f *Function[R]) Subscribe(subject, op string) { f.def.AddSubscription(subject, op) }

// Webhook lets an op take HTTP requests without a token, if they are signed with the named Muster secret
// as GitHub or Standard Webhooks do it. The secret's name must begin with "webhook".
// Add the op first. From then on, it ignores unknown fields.
func (f *Function[R]) Webhook(op, secret string) { f.def.AddWebhook(op, secret) }

// Expire deletes each record that has not changed for the given time, as [Call.Delete] does.
func (f *Function[R]) Expire(after time.Duration) { f.def.SetExpiry(after) }

// Sends declares the ops of other functions that f sends to, such as "declare.set". A replica whose
// NATS user may not send to them is not ready.
func (f *Function[R]) Sends(ops ...string) { f.def.AddSends(ops) }

// Origins declares the origins that [Call.Fetch] reaches, such as "https://api.example.org".
func (f *Function[R]) Origins(origins ...string) { f.def.AddOrigins(origins) }

// Secrets declares the Muster secrets that [Call.Fetch] puts in headers. A replica that no node hosts takes
// the secret api-key from the variable MUSTER_SECRET_API_KEY.
func (f *Function[R]) Secrets(names ...string) { f.def.AddSecrets(names) }

// Main serves f until the process gets SIGINT or SIGTERM, finishes the requests in flight, and exits.
// It parses the flags of package flag, to which it adds the connection flags of the muster command.
// In a module that `muster function deploy` has built, it serves the node that hosts it.
func (f *Function[R]) Main() { os.Exit(serve(f.def)) }

func (f *Function[R]) definition() *core.Function { return f.def }
func (f *Function[R]) replace(def *core.Function) { f.def = def }

func init() {
	core.Of = func(f any) *core.Function { return f.(interface{ definition() *core.Function }).definition() }
	core.Replace = func(f any, def *core.Function) { f.(interface{ replace(*core.Function) }).replace(def) }
}
