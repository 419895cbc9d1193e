package spec

import (
	"slices"
	"time"

	"muster/wire"
)

// This file derives least-privilege NATS permissions for each kind of user from the descriptions of
// Muster's functions. A trigger is unroutable if no function consumes its subject. Every inbox
// parameter is the prefix of the user's reply subjects.

// Permissions are the minimal NATS permissions for one role.
type Permissions struct {
	Publish   []string
	Subscribe []string // each is "subject" or "subject queue-group"
	Answers   bool     // allow_responses: one reply per request, to any subject, within [AnswerWithin]
	Deny      []string // exceptions to Publish
}

// AnswerWithin is how long after a request its reply may be published: the longest timeout that a
// caller can set, plus a margin.
const AnswerWithin = timeoutMax + 5*time.Second

// PermissionsOf returns the permissions of a process that serves fns.
func PermissionsOf(fns []Function, inbox string) Permissions {
	p := newGrants(inbox)
	p.publish(wire.APIUserInfo)
	for i := range fns {
		if fns[i].Custom {
			p.addCustomFunction(&fns[i])
		} else {
			p.addFunction(&fns[i])
		}
	}
	if p.allowResponses && len(fns) > 1 {
		// allow_responses permits one reply per request for the whole connection. A service
		// discovery ping reaches every function on the connection, and without this permission only
		// one of them could reply.
		p.publish(wire.InboxDefault + ".>")
		p.addStatusSummary(fns) // The process may also serve the board.
	}
	return p.permissions()
}

// RequiredPermissionsOf returns the subset of [PermissionsOf] that a process must have to become ready. These
// are the permissions that Muster's earliest releases (format version 1) granted, so that NATS
// users created by those releases keep working. It omits the functions, ops, buckets, keys and
// requests whose Added flag shows that a later release introduced them.
func RequiredPermissionsOf(fns []Function, inbox string) Permissions {
	var original []Function
	for _, fn := range fns {
		fn.Ops = slices.DeleteFunc(slices.Clone(fn.Ops), func(o Op) bool { return o.Added })
		fn.Buckets = slices.DeleteFunc(slices.Clone(fn.Buckets), func(u Use) bool { return u.Added })
		fn.Keys = slices.DeleteFunc(slices.Clone(fn.Keys), func(k Key) bool { return k.Added })
		fn.Asks = slices.DeleteFunc(slices.Clone(fn.Asks), func(a Ask) bool { return a.Added })
		fn.Hears, fn.Inspects = nil, nil
		fn.Glance = nil
		if !fn.Added {
			original = append(original, fn)
		}
	}
	p := PermissionsOf(original, inbox)
	p.Publish, p.Subscribe = slices.DeleteFunc(p.Publish, isOptionalPublish), slices.DeleteFunc(p.Subscribe, wire.IsHeartbeatSubject)
	p.Subscribe = slices.DeleteFunc(p.Subscribe, func(s string) bool { return s == wire.ReplicaHealth("*") })
	return p
}

// isOptionalPublish reports whether a control plane function can work without permission to publish
// to subject, a permission that older NATS users lack. The comments give the effect of lacking each
// permission.
func isOptionalPublish(subject string) bool {
	return wire.IsHeartbeatSubject(subject) || // Without heartbeats, replicas compete for writes and are slower.
		wire.IsDiscovery(subject) || // Replicas of older releases go undetected.
		subject == wire.APIMessageGet(wire.StreamEvents) || // Replicas cannot read a bucket's last event, and use the stream info alone.
		subject == readLevel || // Features that name a level are refused.
		subject == wire.APIInfo || // The account's storage limit is unknown.
		// Replicas cannot count the pending triggers of newer functions, and take those of custom
		// functions to be unroutable.
		subject == anyTriggerConsumerInfo
}

// CallerPermissions returns the permissions of a user that calls fns. With allowChanges, the user
// is an operator, who may call every op but cannot access buckets or events. Otherwise the user is
// a reader, who may call read-only ops, watch the buckets marked [Use.Shown], and subscribe to
// events.
func CallerPermissions(fns []Function, allowChanges bool, inbox string) Permissions {
	p := newGrants(inbox)
	p.addStatusSummary(fns)
	if !allowChanges {
		p.subscribe(wire.EventSubjects())
	}
	for _, fn := range fns {
		for _, op := range WithSchema(fn).Ops {
			if !op.Private && (allowChanges || !op.Changes && !op.Restricted) {
				p.publish(wire.RequestSubjects(fn.Path(), op.Name, len(op.IDs)))
			}
		}
		for _, use := range fn.Buckets {
			if b := use.Bucket; use.Shown && !allowChanges {
				p.publish(wire.APIConsumerCreate(wire.BucketStream(b.Name), "*", b.Records()))
			}
		}
	}
	return p.permissions()
}

// TriggerPermissions returns the permissions of a user that publishes triggers for fns and receives
// JetStream's acknowledgements.
func TriggerPermissions(fns []Function, inbox string) Permissions {
	p := newGrants(inbox)
	for _, fn := range fns {
		for _, op := range fn.Ops {
			if op.Triggerable() {
				p.publish(wire.TriggerSubjects(fn.Name, op.Name, len(op.IDs)))
			}
		}
	}
	return p.permissions()
}

// DeadPermissions returns the permissions of a user that reads, replays and deletes dead letters. To
// replay them, the user may publish any trigger.
func DeadPermissions(inbox string) Permissions {
	p := newGrants(inbox)
	p.addReplaying()
	p.publish(wire.APIDirectGet(wire.StreamDead)) // for `muster dead` of older releases
	return p.permissions()
}

// grants accumulates permissions. Its lists may contain duplicates.
type grants struct {
	pub, sub       []string
	allowResponses bool // see [Permissions.Answers]
}

// newGrants returns the permission that every user needs: receiving replies at its inbox.
func newGrants(inbox string) *grants { return &grants{sub: []string{inbox + ".>"}} }

func (g *grants) publish(subjects ...string)   { g.pub = append(g.pub, subjects...) }
func (g *grants) subscribe(subjects ...string) { g.sub = append(g.sub, subjects...) }

// permissions returns the accumulated permissions, sorted and without duplicates.
func (g *grants) permissions() Permissions {
	slices.Sort(g.pub)
	slices.Sort(g.sub)
	return Permissions{Publish: slices.Compact(g.pub), Subscribe: slices.Compact(g.sub), Answers: g.allowResponses}
}

// addFunction grants everything that is needed to serve fn.
func (g *grants) addFunction(fn *Function) {
	if len(fn.Ops) > 0 {
		// allow_responses lets a user publish to any subject, because the user can send itself a
		// request with that reply subject. Only control plane functions are trusted with it. A
		// per-machine function may reply only to the control plane and to its peers on other
		// machines.
		if len(fn.Instance) == 0 {
			g.allowResponses = true
			g.publish(readLevel)
		} else {
			g.publish(wire.Inbox(wire.Functions)+".>", wire.Inbox(fn.Name)+".>")
		}
		g.subscribe(wire.DiscoverySubjects(fn.Name)...)
		for _, op := range WithSchema(*fn).Ops {
			g.subscribe(wire.RequestSubjects(fn.Path(), op.Name, len(op.IDs)) + " " + wire.QueueGroup(fn.Name))
		}
	}
	if fn.ChecksCapture() { // The readiness check looks for streams that capture fn's request subjects.
		g.publish(wire.APIStreamNames)
	}
	if fn.Provisions {
		g.addProvisioning()
	}
	if fn.Replays {
		g.addReplaying()
	}
	for _, use := range fn.Buckets {
		g.addBucket(use)
	}
	for _, b := range fn.Inspects {
		g.publish(wire.APIStreamInfo(wire.BucketStream(b.Name)))
	}
	for _, spec := range fn.Streams() {
		g.addStream(spec)
	}
	if fn.Triggerable() {
		g.publish(wire.HeartbeatSubject(fn.Path()), wire.Ping(fn.Name), wire.APIInfo)
		g.subscribe(wire.HeartbeatSubject(fn.Path()), wire.ReplicaHealth("*"))
		g.addDurable(wire.StreamTriggers, wire.DurableTriggers(fn.Name), wire.TriggersOf(fn.Name))
		g.addDeadLettering()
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
	for _, sub := range fn.Hears {
		if g.subscribe(sub.Subject); sub.Replies != "" {
			g.publish(sub.Replies)
		}
	}
	for _, w := range fn.Workers {
		g.addWorker(w)
	}
}

// addStatusSummary grants the requests that `muster status` and the board send.
func (g *grants) addStatusSummary(fns []Function) {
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

// addStream grants what package kv needs to maintain a stream: inspecting and creating the stream
// and its source buckets. If the stream has sources, kv also reads the stream's messages, and
// forces a leader election if the stream stops copying from its sources.
func (g *grants) addStream(spec StreamSpec) {
	g.publish(wire.APIStreamInfo(spec.Name), wire.APIStreamCreate(spec.Name))
	if len(spec.Sources) > 0 {
		g.publish(wire.APILeaderStepDown(spec.Name), wire.APIMessageGet(spec.Name))
	}
	for _, b := range spec.Sources {
		stream := wire.BucketStream(b.Name)
		g.publish(wire.APIStreamInfo(stream), wire.APIStreamCreate(stream))
	}
}

// addDurable grants creating a durable pull consumer, and consuming from it.
func (g *grants) addDurable(stream, durable, filter string) {
	g.publish(
		wire.APIConsumerCreate(stream, durable, filter), wire.APIConsumerInfo(stream, durable),
		wire.APIConsumerNext(stream, durable), wire.AckSubjects(stream, durable),
	)
}

// readLevel lets a replica read the cluster's level.
var readLevel = wire.APIMessageGet(wire.BucketStream(wire.BucketFunctions))

// anyTriggerConsumerInfo lets a replica find out which custom functions consume triggers.
var anyTriggerConsumerInfo = wire.APIConsumerInfo(wire.StreamTriggers, "*")

// addDeadLettering grants publishing dead letters, and finding and deleting triggers that no
// function will consume. Every replica cleans up such unroutable triggers, whichever functions it
// runs.
func (g *grants) addDeadLettering() {
	const stream = wire.StreamTriggers
	g.publish(anyTriggerConsumerInfo, wire.APIMessageGet(stream), wire.APIMessageDelete(stream), wire.DeadSubjects())
}

// addReplaying grants reading and deleting dead letters, and publishing them as triggers.
func (g *grants) addReplaying() {
	const stream = wire.StreamDead
	g.publish(wire.APIStreamInfo(stream), wire.APIMessageGet(stream), wire.APIMessageDelete(stream), wire.AllTriggers())
}

// addBucket grants inspecting and creating a bucket and reading from its leader, plus the access
// that the flags of use declare.
func (g *grants) addBucket(use Use) {
	b := use.Bucket
	stream := wire.BucketStream(b.Name)
	g.publish(wire.APIStreamInfo(stream), wire.APIStreamCreate(stream), wire.APIMessageGet(stream))
	if use.Views {
		// a consumer of all keys, which shows whether cached values are current
		g.publish(wire.APIConsumerCreate(stream, "*", ""))
	}
	if use.Index {
		g.publish(wire.APIConsumerCreate(stream, "*", b.Records()), wire.APIConsumerNext(stream, "*"), wire.APIConsumerDelete(stream, "*"))
	}
	if use.Mirror {
		g.publish(wire.APIConsumerCreate(stream, "*", b.Records()), wire.APIConsumerDelete(stream, "*"))
		g.subscribe(wire.StreamDeleted(stream))
	}
	if use.Chunks { // APIInfo gives the account's storage limit
		g.publish(wire.APIDirectGet(stream), wire.APIPurge(stream), wire.APIInfo)
	}
	if use.Writes {
		g.publish(b.Records())
		// Buckets of records or leases also hold idempotency records, unless the function writes
		// through a raw store.Log.
		if (b.Record || b.Leases) && !use.Log {
			g.publish(wire.IdempotencySubjects(b.Name))
		}
	}
}

// addWorker grants what a worker needs: consuming the records of its bucket, and watching its
// optional Wake bucket, in which a change wakes the worker.
func (g *grants) addWorker(w Worker) {
	g.addDurable(wire.BucketStream(w.Bucket.Name), w.Durable, w.Bucket.Records())
	if w.Wake.Name != "" {
		g.publish(wire.APIConsumerCreate(wire.BucketStream(w.Wake.Name), "*", wire.BucketSubjects(w.Wake.Name)))
	}
}

// BackendPermissions returns the permissions of a user that registers a backend with service
// discovery, renews its lease and deregisters it. If backend is "*", they cover every backend of
// the service.
func BackendPermissions(service, backend, inbox string) Permissions {
	p := newGrants(inbox)
	for _, op := range []string{"register", "heartbeat", "deregister"} {
		p.publish(wire.Subject(wire.Resolve, op, service, backend))
	}
	return p.permissions()
}

// ListenerPermissions returns the permissions of a user that reads the events stream through the
// named durable consumer. They cover each of the subjects that different NATS clients use to create
// a consumer.
func ListenerPermissions(durable, inbox string) Permissions {
	p := newGrants(inbox)
	const stream = wire.StreamEvents
	p.publish(
		wire.APIStreamInfo(stream), wire.APIConsumerCreate(stream, durable, ""), wire.APIConsumerCreate(stream, durable, ">"),
		wire.APIDurableCreate(stream, durable), wire.APIConsumerInfo(stream, durable), wire.APIConsumerDelete(stream, durable),
		wire.APIConsumerNext(stream, durable), wire.AckSubjects(stream, durable),
	)
	return p.permissions()
}
