package wire

import "strings"

// This file names the JetStream key-value buckets that hold Muster's state, their special keys, and
// the events that writes to them produce. Keys that begin with an underscore are internal, and
// cannot collide with a user's names.

// Names of buckets. Each comment gives the form of the key, and then the value. See also
// [BucketRollouts].
const (
	BucketWanted   = "muster_wanted"   // <hive>: the hive's desired state; see [Declaration]
	BucketReported = "muster_reported" // <hive>: the hive's actual state, a [Report]
	BucketLabels   = "muster_labels"   // <hive>: a [LabelRecord]
	BucketRacks    = "muster_racks"    // <rack>: the rack's state
	BucketNetworks = "muster_networks" // <rack>.<generation>: one version of a network config, with secrets
	BucketSleds    = "muster_sleds"    // <part>.<serial>: an [Identity], which expires unless renewed
	BucketServices = "muster_services" // <service>: the service's [Source] and last known backends
	BucketBackends = "muster_backends" // <service>.<backend>: a backend's lease, deleted when it expires
	BucketResolved = "muster_resolved" // <service>: current backends, a [Copy], which expires unless renewed
)

// KeyResolver is the key in [BucketResolved] with which replicas elect the resolver.
const KeyResolver = "_resolver"

// ConfirmedKey returns the key in [BucketResolved] that records when DNS last confirmed the stored
// backends of a service.
func ConfirmedKey(service string) string { return "_confirmed_" + service }

// KeyOpen is the key in [BucketBackends] that records since when backends have been able to renew
// their leases without interruption. Muster uses it to avoid expiring a lease whose renewal failed
// only because Muster was unavailable. The key has two tokens, like the key of a lease, so that
// watchers of the leases receive it too.
const KeyOpen = "_open.since"

// DurableJoin is the durable consumer on [BucketRacks] that distributes racks with unfinished work
// among the replicas.
const DurableJoin = "muster-join"

const (
	kvSubjectPrefix = "$KV."
	kvStreamPrefix  = "KV_"

	// idempotencyPrefix begins the keys of idempotency records; see [IdempotencyKey]. [SubnetKey] and
	// [KeyGap] use it too, because the NATS users that write a bucket may already write keys with
	// this prefix, and because keys with several tokens produce no events.
	idempotencyPrefix = "_req."
)

// IdempotencyKey returns the key of the idempotency record of a request that has a
// [HeaderRequestID]: _req.<op>[.<id>…].<request id>. ids are the names that follow op in the
// request's subject, such as a hive's name.
func IdempotencyKey(op string, ids []string, requestID string) string {
	return idempotencyPrefix + strings.Join(append(append([]string{op}, ids...), requestID), ".")
}

// IdempotencySubjects returns the wildcard subject that matches all idempotency records of a bucket.
func IdempotencySubjects(bucket string) string { return KeySubject(bucket, idempotencyPrefix+">") }

// SubnetKey returns the key in [BucketRacks] that records which rack last claimed a subnet.
func SubnetKey(subnet string) string {
	return idempotencyPrefix + "subnet." + strings.NewReplacer(":", "-", "/", "_").Replace(subnet)
}

// KeyGap is the key of empty filler messages, which Muster writes only to advance a bucket's
// sequence number. After a bucket is restored or recreated, its sequence may be lower than the last
// one that [StreamEvents] has copied. Without the fillers, real writes would produce no events
// until the sequence had passed that point.
const KeyGap = idempotencyPrefix + "gap"

// KeySubject returns the subject under which a bucket's stream stores a key.
func KeySubject(bucket, key string) string { return kvSubjectPrefix + bucket + "." + key }

// SubjectKey reverses [KeySubject].
func SubjectKey(bucket, subject string) string {
	return strings.TrimPrefix(subject, kvSubjectPrefix+bucket+".")
}

// BucketSubjects returns the wildcard subject that matches all keys of a bucket, including internal
// keys.
func BucketSubjects(bucket string) string { return KeySubject(bucket, ">") }

// RecordSubjects returns the wildcard subject that matches the keys of a bucket that have exactly
// the given number of tokens. It selects the bucket's records without its idempotency records,
// whose keys are longer.
func RecordSubjects(bucket string, tokens int) string {
	return kvSubjectPrefix + bucket + strings.Repeat(".*", tokens)
}

// BucketStream returns the name of the stream that backs a bucket.
func BucketStream(bucket string) string { return kvStreamPrefix + bucket }

// StreamEvents is the stream that holds one CloudEvent for each revision of a record in
// [BucketWanted], [BucketRacks] and [BucketServices]. It uses those buckets' streams as its sources.
// Its subjects are muster.event.<kind>.<key>, and an event's data is the record's new value.
const StreamEvents = "MUSTER_EVENTS"

// CloudEvents types of the events in [StreamEvents].
const (
	EventHiveDeclared = "muster.hive.declared.v1"    // a revision in [BucketWanted]
	EventRackChanged  = "muster.rack.changed.v1"     // a revision in [BucketRacks]
	EventResolved     = "muster.service.resolved.v1" // a revision in [BucketServices]
)

// EventSource returns the CloudEvents source of the events from a bucket.
func EventSource(bucket string) string { return "/muster/" + bucket }

// EventKind returns the <kind> token in the subjects of events of the given type, such as "hive" for
// "muster.hive.declared.v1".
func EventKind(eventType string) string {
	kind, _, _ := strings.Cut(strings.TrimPrefix(eventType, root+"."), ".")
	return kind
}

// EventSubject returns the subject of the events of one key: muster.event.<kind>.<key>. Pass "*" as
// the key to match all events of a kind.
func EventSubject(kind, key string) string { return Subject(eventToken, kind, key) }

// EventSubjects returns the wildcard subject that matches all events.
func EventSubjects() string { return FunctionSubjects(eventToken) }

// EventTransform returns the JetStream subject transform with which [StreamEvents] copies a bucket.
// The transform matches only keys of one token, so idempotency records produce no events.
func EventTransform(bucket, kind string) (from, to string) {
	return RecordSubjects(bucket, 1), EventSubject(kind, "{{wildcard(1)}}")
}
