package kv

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// history is how many revisions of a key a bucket of record keeps: enough that the events stream, which reads them from
// the bucket, is not overtaken by a hot key while it starts or changes its leader. More would not bind as a KV bucket.
const history = store.KeptRevisions

// bucketDuplicates is how long a bucket remembers the message ids of what becomes an event, which are for the events stream:
// the shortest that the server takes, since an id remembered costs it some 200 bytes. A write that is sent again is told
// by the revision that it follows.
const bucketDuplicates = 100 * time.Millisecond

// bucketConfig is what the stream behind a bucket is made with.
func bucketConfig(b spec.BucketSpec, replicas int) jetstream.StreamConfig {
	c := jetstream.StreamConfig{
		Name:              wire.BucketStream(b.Name),
		Description:       b.Description,
		Subjects:          []string{wire.BucketSubjects(b.Name)},
		MaxMsgsPerSubject: 1,
		MaxMsgs:           -1,
		MaxBytes:          -1,
		MaxMsgSize:        -1,
		MaxConsumers:      -1,
		Discard:           jetstream.DiscardNew,
		Storage:           jetstream.FileStorage,
		Replicas:          max(replicas, 1),
		Duplicates:        2 * time.Minute,
		DenyDelete:        true,
		AllowRollup:       b.Record || b.Leases, // what hives and sleds write: one that may write its key could have all keys go
		AllowMsgTTL:       true,
		AllowDirect:       !b.Record && !b.Leases,
	}
	if b.Record {
		c.MaxMsgsPerSubject = history
		c.AllowAtomicPublish = true
	}
	if b.EventType != "" {
		c.Duplicates = bucketDuplicates
	}
	if b.Leases { // history 1: an older revision would come back when the last one expires
		c.AllowAtomicPublish = true
		c.SubjectDeleteMarkerTTL = time.Second // tells watchers; more would lengthen shorter leases
	}
	return c
}

// streamConfig is what one of the product's own streams is made with.
func streamConfig(s spec.StreamSpec, replicas int) jetstream.StreamConfig {
	c := jetstream.StreamConfig{
		Name:              s.Name,
		Description:       s.Description,
		Subjects:          s.Subjects,
		MaxMsgsPerSubject: -1,
		MaxMsgs:           -1,
		MaxBytes:          -1,
		MaxMsgSize:        -1,
		MaxConsumers:      -1,
		Storage:           jetstream.FileStorage,
		Replicas:          max(replicas, 1),
		MaxAge:            s.Keep,
		Duplicates:        s.Duplicates,
		AllowDirect:       true,
	}
	if s.Queue {
		c.Retention = jetstream.WorkQueuePolicy // what is done is gone: a consumer that is made anew repeats nothing
		c.Discard = jetstream.DiscardNew
	}
	for _, b := range s.Sources {
		from, to := wire.EventTransform(b.Name, wire.EventKind(b.EventType))
		c.Sources = append(c.Sources, &jetstream.StreamSource{
			Name:              wire.BucketStream(b.Name),
			SubjectTransforms: []jetstream.SubjectTransformConfig{{Source: from, Destination: to}},
		})
	}
	if len(s.Sources) > 0 {
		c.MaxBytes = eventsDefaultBytes
		c.RePublish = &jetstream.RePublish{Source: wire.EventSubjects(), Destination: wire.EventSubjects()} // for a plain `nats sub`; it costs a tenth of the write rate
	}
	return c
}

// Topology lists the streams that functions keep what they know in, as they make them, by name.
func Topology(fns []spec.Function, replicas int) []jetstream.StreamConfig {
	all := map[string]jetstream.StreamConfig{}
	for _, fn := range fns {
		for _, use := range fn.Buckets {
			c := bucketConfig(use.Bucket, replicas)
			all[c.Name] = c
		}
		for _, spec := range fn.Streams() {
			all[spec.Name] = streamConfig(spec, replicas)
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b jetstream.StreamConfig) int { return strings.Compare(a.Name, b.Name) })
}
