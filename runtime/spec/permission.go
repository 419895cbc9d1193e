package spec

import (
	"maps"
	"slices"
	"strings"
	"time"

	"muster/wire"
)

// Permissions are what a NATS user must be let do to be somebody, and no more.
type Permissions struct {
	Publish   []string
	Subscribe []string // a subject, or a subject and a queue group with a space between them
	Answers   bool     // answer what it is asked, wherever that is to go, once and within [AnswerWithin]
}

// AnswerWithin is how long after a request its answer may be sent: the longest timeout a caller may ask for, and a little.
const AnswerWithin = timeoutMax + 5*time.Second

// PermissionsOf are those of a process that serves functions and has its answers sent to inboxes with a prefix. They
// follow from the functions' values alone.
func PermissionsOf(fns []Function, inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	p.publish(wire.APIUserInfo)
	for i := range fns {
		p.function(&fns[i])
	}
	if p.answers && len(fns) > 1 {
		// What is permitted by being asked counts for the whole connection: asked all at once, who is there, one would answer
		// for all of them.
		p.publish(wire.InboxDefault + ".>")
		p.glances(fns) // it may show the board
	}
	return p.permissions()
}

// NeededOf are those of them that a process is not ready without: what the first release has let it do.
func NeededOf(fns []Function, inbox string) Permissions {
	var first []Function
	for _, fn := range fns {
		fn.Ops = slices.DeleteFunc(slices.Clone(fn.Ops), func(o Op) bool { return o.Added })
		fn.Buckets = slices.DeleteFunc(slices.Clone(fn.Buckets), func(u Use) bool { return u.Added })
		fn.Keys = slices.DeleteFunc(slices.Clone(fn.Keys), func(k Key) bool { return k.Added })
		fn.Asks = slices.DeleteFunc(slices.Clone(fn.Asks), func(a Ask) bool { return a.Added })
		fn.Glance = nil
		if !fn.Added {
			first = append(first, fn)
		}
	}
	p := PermissionsOf(first, inbox)
	p.Publish, p.Subscribe = slices.DeleteFunc(p.Publish, addedForAll), slices.DeleteFunc(p.Subscribe, wire.IsSigns)
	p.Subscribe = slices.DeleteFunc(p.Subscribe, func(s string) bool { return s == wire.ReplicaHealth("*") })
	return p
}

// addedForAll tells whether publishing to a subject is among what every function has come to do since, and can do without.
func addedForAll(subject string) bool {
	function, counted := strings.CutPrefix(subject, wire.APIConsumerInfo(wire.StreamTriggers, wire.DurableTriggers("")))
	return wire.IsSigns(subject) || // replicas that do not hear of each other are slower together
		wire.IsDiscovery(subject) || // they do not notice older ones
		subject == wire.APIMessageGet(wire.StreamEvents) || // they go by what the stream tells
		subject == wire.APIInfo || // they do not see the account's storage limit
		counted && !slices.Contains([]string{wire.Declare, wire.Join, wire.Resolve}, function) // they look through its triggers for strays
}

// CallerPermissions are those of one who has answers sent to inboxes with a prefix. With changes it asks for all ops of
// functions and touches no bucket; without it asks for those that change nothing, follows what is shown to callers, and
// hears events.
func CallerPermissions(fns []Function, changes bool, inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	p.glances(fns)
	if !changes {
		p.subscribe(wire.EventSubjects())
	}
	for _, fn := range fns {
		for _, op := range WithSchema(fn).Ops {
			if changes || !op.Changes {
				p.publish(wire.RequestSubjects(fn.Path(), op.Name, len(op.IDs)))
			}
		}
		for _, use := range fn.Buckets {
			if b := use.Bucket; use.Shown && !changes {
				p.publish(wire.APIConsumerCreate(wire.BucketStream(b.Name), "*", b.Records()))
			}
		}
	}
	return p.permissions()
}

// TriggerPermissions are those of one who publishes triggers for functions, and has JetStream's acknowledgements sent to
// inboxes with a prefix.
func TriggerPermissions(fns []Function, inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	for _, fn := range fns {
		for _, op := range fn.Ops {
			if op.Changes {
				p.publish(wire.TriggerSubjects(fn.Name, op.Name, len(op.IDs)))
			}
		}
	}
	return p.permissions()
}

// DeadPermissions are those of one who looks at dead triggers, publishes them once more, whatever they were for, and removes them.
func DeadPermissions(inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	const stream = wire.StreamDead
	p.publish(wire.APIStreamInfo(stream), wire.APIMessageGet(stream), wire.APIDirectGet(stream), wire.APIMessageDelete(stream), wire.AllTriggers())
	return p.permissions()
}

// grants collects permissions.
type grants struct {
	pub, sub map[string]bool
	answers  bool
}

func newGrants() *grants { return &grants{pub: map[string]bool{}, sub: map[string]bool{}} }

func (g *grants) publish(subjects ...string) {
	for _, s := range subjects {
		g.pub[s] = true
	}
}

func (g *grants) subscribe(subjects ...string) {
	for _, s := range subjects {
		g.sub[s] = true
	}
}

func (g *grants) permissions() Permissions {
	return Permissions{
		Publish: slices.Sorted(maps.Keys(g.pub)), Subscribe: slices.Sorted(maps.Keys(g.sub)), Answers: g.answers,
	}
}

func (g *grants) function(fn *Function) {
	if len(fn.Ops) > 0 {
		// To be let answer is to be let publish wherever an asker says, and one can ask oneself. So that is for functions; what
		// there is one of each answers them, and its like.
		if len(fn.Instance) == 0 {
			g.answers = true
		} else {
			g.publish(wire.Inbox(wire.Functions)+".>", wire.Inbox(fn.Name)+".>")
		}
		g.subscribe(wire.DiscoverySubjects(fn.Name)...)
		for _, op := range WithSchema(*fn).Ops {
			g.subscribe(wire.RequestSubjects(fn.Path(), op.Name, len(op.IDs)) + " " + wire.QueueGroup(fn.Name))
		}
	}
	if fn.ChecksCapture() {
		g.publish(wire.APIStreamNames)
	}
	for _, use := range fn.Buckets {
		g.bucket(use)
	}
	for _, spec := range fn.Streams() {
		g.stream(spec)
	}
	if fn.Triggerable() {
		g.publish(wire.Signs(fn.Path()), wire.Ping(fn.Name), wire.APIInfo)
		g.subscribe(wire.Signs(fn.Path()), wire.ReplicaHealth("*"))
		g.queue(wire.DurableTriggers(fn.Name), wire.TriggersOf(fn.Name))
		g.strays()
	}
	for _, key := range fn.Keys {
		if key.Writes {
			g.publish(wire.KeySubject(key.Bucket, key.Key))
		} else {
			g.publish(wire.APIConsumerCreate(wire.BucketStream(key.Bucket), "*", wire.KeySubject(key.Bucket, key.Key)))
		}
	}
	for _, ask := range fn.Asks {
		g.publish(ask.Subject)
	}
	for _, w := range fn.Workers {
		g.worker(w)
	}
}

// glances is what is asked for `muster status` and the board.
func (g *grants) glances(fns []Function) {
	for _, fn := range fns {
		if fn.Glance == nil {
			continue
		}
		g.publish(wire.Ping(fn.Name), wire.ReplicaHealth("*"), wire.APIStreamInfo(wire.StreamDead))
		for _, op := range fn.Ops {
			if slices.Contains(fn.Glance.Ops, op.Name) {
				g.publish(wire.RequestSubjects(fn.Path(), op.Name, len(op.IDs)))
			}
		}
	}
}

// stream is what [kv.Stream] does: it looks at it and makes it, and before it the buckets that it takes its messages from. One
// that stands still gets another leader.
func (g *grants) stream(spec StreamSpec) {
	g.publish(wire.APIStreamInfo(spec.Name), wire.APIStreamCreate(spec.Name))
	if len(spec.Sources) > 0 {
		g.publish(wire.APILeaderStepDown(spec.Name), wire.APIMessageGet(spec.Name))
	}
	for _, b := range spec.Sources {
		stream := wire.BucketStream(b.Name)
		g.publish(wire.APIStreamInfo(stream), wire.APIStreamCreate(stream))
	}
}

// queue is what is done with the durable consumer that hands out triggers.
func (g *grants) queue(durable, filter string) {
	const stream = wire.StreamTriggers
	g.publish(
		wire.APIConsumerCreate(stream, durable, filter), wire.APIConsumerInfo(stream, durable),
		wire.APIConsumerNext(stream, durable), wire.AckSubjects(stream, durable),
	)
}

// strays is what is done about triggers that are for no function: any replica of any function buries them.
func (g *grants) strays() {
	const stream = wire.StreamTriggers
	for _, function := range wire.Triggerable() {
		g.publish(wire.APIConsumerInfo(stream, wire.DurableTriggers(function)))
	}
	g.publish(wire.APIMessageGet(stream), wire.APIMessageDelete(stream), wire.DeadSubjects())
}

// bucket is what [kv.Bucket] does: it looks at its stream, makes it, reads from its leader, and writes.
func (g *grants) bucket(use Use) {
	b := use.Bucket
	stream := wire.BucketStream(b.Name)
	g.publish(wire.APIStreamInfo(stream), wire.APIStreamCreate(stream), wire.APIMessageGet(stream))
	if use.Views {
		g.publish(wire.APIConsumerCreate(stream, "*", "")) // a feed
	}
	if use.Index {
		g.publish(wire.APIConsumerCreate(stream, "*", b.Records()), wire.APIConsumerNext(stream, "*"), wire.APIConsumerDelete(stream, "*"))
	}
	if use.Mirror {
		g.publish(wire.APIConsumerCreate(stream, "*", b.Records()), wire.APIConsumerDelete(stream, "*"))
		g.subscribe(wire.StreamDeleted(stream))
	}
	if use.Writes {
		g.publish(b.Records())
		if (b.Record || b.Leases) && !use.Log {
			g.publish(wire.MemoSubjects(b.Name))
		}
	}
}

// worker is what is done for a [Worker].
func (g *grants) worker(w Worker) {
	stream := wire.BucketStream(w.Bucket.Name)
	g.publish(
		wire.APIConsumerCreate(stream, w.Durable, w.Bucket.Records()),
		wire.APIConsumerInfo(stream, w.Durable),
		wire.APIConsumerNext(stream, w.Durable),
		wire.AckSubjects(stream, w.Durable),
	)
	if w.Wake.Name != "" {
		g.publish(wire.APIConsumerCreate(wire.BucketStream(w.Wake.Name), "*", wire.BucketSubjects(w.Wake.Name)))
	}
}

// BackendPermissions are those of one who keeps the lease of a backend of a service, or with * of any.
func BackendPermissions(service, backend, inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	for _, op := range []string{"register", "heartbeat", "deregister"} {
		p.publish(wire.Subject(wire.Resolve, op, service, backend))
	}
	return p.permissions()
}

// ListenerPermissions are those of one who keeps a durable consumer of the events, in whichever way its client asks for one.
func ListenerPermissions(durable, inbox string) Permissions {
	p := newGrants()
	p.subscribe(inbox + ".>")
	const stream = wire.StreamEvents
	p.publish(
		wire.APIStreamInfo(stream), wire.APIConsumerCreate(stream, durable, ""), wire.APIConsumerCreate(stream, durable, ">"),
		wire.APIDurableCreate(stream, durable), wire.APIConsumerInfo(stream, durable), wire.APIConsumerDelete(stream, durable),
		wire.APIConsumerNext(stream, durable), wire.AckSubjects(stream, durable),
	)
	return p.permissions()
}
