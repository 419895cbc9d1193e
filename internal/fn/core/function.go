// Package core holds the definition of a custom function, and runs its handlers as pure functions of
// a stored record and a request. Package host serves a definition on NATS, and package fntest runs
// it in memory. Start with [Function] and [Op.Run].
package core

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/invopop/jsonschema"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/internal/schema"
)

// Function is the definition of a custom function.
type Function struct {
	Name, Key     string
	Record        reflect.Type
	Ops           map[string]*Op
	Effects       map[string]*Effect
	Reactions     map[string]*Reaction // by kind of event
	Schedules     []Schedule
	Subscriptions []Subscription
	Expiry        time.Duration // of a record that does not change; 0 for never

	RecordSchema *jsonschema.Schema // replaces that of the type Record, if it is not nil
	Fetcher      Fetcher            // is set by whatever runs the function

	sends            []string // ops of other functions
	origins, secrets []string
	decode           func(value []byte) (Record, error)
	upgrades         map[int]upgrade // by the version that each produces
	mistakes         []error

	recordRules *schema.Rules

	guest           *guest // nil if the handlers are in this process
	isServedAsGuest bool
	requested       []protocol.Action // by the running handler, if isServedAsGuest
}

// Subscription passes the messages on an application's subject to an op.
type Subscription struct{ Subject, Op string }

// Of returns the definition behind a *fn.Function. Package fn sets it, and so can keep the
// definition out of its API.
var Of func(any) *Function

// Replace makes a *fn.Function stand for def, so that package fntest can run a guest.
var Replace func(f any, def *Function)

// builtInOps are the ops that every function has.
var builtInOps = []string{"view", "list", "schema"}

// New returns the definition of a function with records of type R.
func New[R any](name, key string) *Function {
	f := &Function{
		Name: name, Key: key, Record: reflect.TypeFor[R](), decode: decodeRecord[R],
		Ops: map[string]*Op{}, Effects: map[string]*Effect{}, Reactions: map[string]*Reaction{}, upgrades: map[int]upgrade{},
	}
	f.check("function", custom.CheckName(name))
	f.check("key", custom.CheckWord(key))
	f.recordRules = compileRules[R](f, "record", schema.CompileEncoded)
	return f
}

func (f *Function) check(what string, err error) {
	if err != nil {
		f.mistakes = append(f.mistakes, fmt.Errorf("%s: %w", what, err))
	}
}

// Err returns the mistakes in the definition.
func (f *Function) Err() error {
	all := slices.Concat(f.mistakes, codeMistakes(), []error{f.Grants().Check(), f.checkUpgrades()})
	if len(f.Ops) == 0 {
		all = append(all, errors.New("the function has no op; add one with fn.Change"))
	}
	return errors.Join(all...)
}

// checkNew records a mistake unless name can be the name of a new op or effect. They share one
// namespace, because metrics and spans do not tell them apart.
func (f *Function) checkNew(what, name string) {
	f.check(what, custom.CheckWord(name))
	if slices.Contains(builtInOps, name) {
		f.check(what+" "+name, errors.New("the name is already in use by an op that every function has"))
	} else if f.Ops[name] != nil || f.Effects[name] != nil {
		f.check(what+" "+name, errors.New("the name is already in use by an op or an effect"))
	}
}

// changeOp returns the op that what refers to. It records a mistake and returns nil unless that op
// has been added, and may change a record.
func (f *Function) changeOp(what, name string) *Op {
	op := f.Ops[name]
	if op == nil || op.Kind == ReadOnly {
		f.check(what, fmt.Errorf("there is no op %.80q that changes a record; add the op first", name))
		return nil
	}
	return op
}

// AddWebhook lets an op take deliveries that are signed with a secret.
func (f *Function) AddWebhook(name, secret string) {
	f.check("webhook for "+name, custom.CheckWebhookSecret(secret))
	if op := f.outsideOp("webhook", name); op != nil {
		op.spec.WebhookSecret = secret
	}
}

// AddSubscription passes the messages on subject to an op.
func (f *Function) AddSubscription(subject, name string) {
	if f.outsideOp("subscription to "+subject, name) != nil {
		f.Subscriptions = append(f.Subscriptions, Subscription{subject, name})
	}
}

// outsideOp is like changeOp for an op whose requests other applications write, and makes it lenient.
func (f *Function) outsideOp(what, name string) *Op {
	op := f.changeOp(what, name)
	if op != nil && op.Kind == Private {
		f.check(what, fmt.Errorf("op %s is private; make it public", name))
	} else if op != nil {
		op.spec = op.lenient(op.spec)
	}
	return op
}

// SetExpiry makes records expire.
func (f *Function) SetExpiry(d time.Duration) {
	if f.Expiry = d; d < time.Second {
		f.check("expiry", fmt.Errorf("%v is too short; the minimum is 1s", d))
	}
}

// Expired reports whether a record that last changed at the given time has expired by now.
func (f *Function) Expired(changed, now time.Time) bool {
	return f.Expiry > 0 && now.Sub(changed) >= f.Expiry
}

// AddSends declares ops that f sends to.
func (f *Function) AddSends(ops []string) {
	for _, op := range ops {
		if !strings.HasPrefix(op, f.Name+".") {
			f.sends = append(f.sends, op)
		}
	}
}

// Kinds returns the kinds of events to which f reacts.
func (f *Function) Kinds() []string { return slices.Sorted(maps.Keys(f.Reactions)) }

// Grants returns the access to other functions that f needs.
func (f *Function) Grants() custom.Grants {
	g := custom.Grants{Sends: slices.Compact(slices.Sorted(slices.Values(f.sends)))}
	g.Events = slices.DeleteFunc(f.Kinds(), func(kind string) bool { return kind == f.Name })
	for _, s := range f.Subscriptions {
		g.Sources = append(g.Sources, s.Subject)
	}
	return g
}
