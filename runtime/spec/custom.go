package spec

import (
	"muster/internal/custom"
	"muster/wire"
)

// This file derives the storage and the permissions of a custom function. Both depend only on its
// name and its grants, so that an admin can create its user before the function exists.

// Custom returns the description of a custom function without its ops.
func Custom(name string, grants custom.Grants) Function {
	bucket := BucketSpec{
		Name: custom.Bucket(name), Record: true, EventType: custom.EventType(name), Function: name,
		Description: "records, timers and outbox of a custom function",
	}
	fn := Function{Name: name, Custom: true, Buckets: []Use{{Bucket: bucket, Writes: true}}}
	for _, subject := range grants.Subjects(name) {
		fn.Asks = append(fn.Asks, Ask{Subject: subject})
	}
	for _, subject := range append(custom.PrivateSubjects(name), grants.AwaitedSends(name)...) {
		fn.Asks = append(fn.Asks, Ask{Subject: subject, Added: true})
	}
	return fn
}

// EventStream returns the stream that copies the bucket's revisions, if they are events. Each custom
// function has its own, because released replicas reject further sources of [Events].
func (b BucketSpec) EventStream() StreamSpec {
	s := Events
	if b.Function != "" {
		s.Name, s.Sources = custom.EventStream(b.Function), []BucketSpec{b}
	}
	return s
}

// addCustomFunction grants everything that is needed to serve fn. It leaves out three permissions
// that would reach other data:
//
//   - allow_responses, with which a user can publish to any subject
//   - creating a stream, which can source any bucket
//   - creating a consumer, which can deliver the function's own messages into any stream
func (g *grants) addCustomFunction(fn *Function) {
	name, bucket, events := fn.Name, wire.BucketStream(custom.Bucket(fn.Name)), custom.EventStream(fn.Name)
	g.subscribe(wire.DiscoverySubjects(name)...)
	g.subscribe(wire.FunctionSubjects(name)+" "+wire.QueueGroup(name), wire.HeartbeatSubject(name))
	g.publish(
		custom.ImportedReplies, custom.AdminReplies, wire.HeartbeatSubject(name), custom.ReportSubject(name), custom.EventsSubject(name, name),
		wire.BucketSubjects(custom.Bucket(name)), wire.APIStreamInfo(bucket), wire.APIMessageGet(bucket), wire.APIPurge(bucket),
		wire.APIStreamInfo(events), wire.APIMessageGet(events), wire.APILeaderStepDown(events), wire.APIStreamInfo(wire.StreamTriggers),
	)
	for _, queue := range []string{name, custom.Jobs(name)} {
		const stream = wire.StreamTriggers
		durable := wire.DurableTriggers(queue)
		g.publish(
			wire.TriggersOf(queue), wire.DeadSubject(wire.TriggersOf(queue)),
			wire.APIConsumerInfo(stream, durable), wire.APIConsumerNext(stream, durable), wire.AckSubjects(stream, durable),
		)
	}
	for _, ask := range fn.Asks {
		g.publish(ask.Subject)
	}
}

// addProvisioning grants managing the streams and consumers of custom functions, and reading events
// and timers for them. A wildcard cannot match part of a stream's name.
func (g *grants) addProvisioning() {
	const stream = wire.StreamTriggers
	g.publish(
		wire.APIStreamInfo("*"), wire.APIStreamCreate("*"), wire.APIMessageGet("*"),
		wire.APIStreamUpdate("*"), wire.APIInfo,
		wire.APIConsumerCreate(stream, "*", wire.TriggersOf("*")), wire.APIConsumerDelete(stream, "*"), anyTriggerConsumerInfo,
		wire.APIConsumerCreate("*", "*", wire.KeySubject("*", custom.TimerKeys)), wire.APIConsumerNext("*", "*"),
		wire.APIConsumerCreate("*", "*", wire.KeySubject("*", custom.PendingKeys)),
		// The registry acknowledges no timer. Without this grant, allow_responses makes the server track
		// the reply subject of each one, at a cost that is quadratic in their number.
		wire.AckSubjects("*", "*"),
	)
	// The registry drops the work of a paused function, and dead-letters that of a removed one.
	g.publish(wire.APIPurge("*"), wire.KeySubject("*", custom.PendingKeys))
	// The registry makes the sends whose replies a function awaits. It could trigger those ops anyway.
	g.publish(wire.Subject("*", "*", "*"), wire.Subject(wire.Declare, "*", "*", "*"), wire.Subject(wire.Resolve, "*", "*", "*"))
	g.subscribe(custom.RegistryReplies + ".>")
}
