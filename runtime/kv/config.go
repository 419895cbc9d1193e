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

// recordHistory is how many revisions per key a record bucket retains. The events stream copies
// revisions from the bucket, but pauses while it starts or changes its leader. The history must
// hold all writes to a hot key during such a pause. With unlimited history, clients could not open
// the bucket's stream as a KV bucket.
const recordHistory = store.KeptRevisions

// bucketDuplicates is the duplicate window of a bucket whose revisions become events. It is the
// server's minimum, because older releases write message IDs, and each remembered one costs about 200
// bytes. The expected revision already rejects a repeated write.
const bucketDuplicates = 100 * time.Millisecond

// maxWatchers is the consumer limit of the built-in buckets, which hives and clients watch. It must be
// explicit: from nats-server 2.15 on, a stream without a limit accepts only 1,000 consumers.
const maxWatchers = 1_000_000

// bucketConfig returns the configuration of the stream behind a KV bucket. A record bucket keeps a
// history of each key, and the keys of a lease bucket expire unless they are renewed. For both
// kinds, all reads go to the stream's leader, and writes may be atomic batches. If EventType is
// set, the events stream copies every revision of the bucket.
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
		// Other buckets allow no rollups: hives write to them, and a rollup can erase every key.
		AllowRollup: b.Record || b.Leases,
		AllowMsgTTL: true,
		AllowDirect: !b.Record && !b.Leases,
	}
	if b.Record {
		c.MaxMsgsPerSubject = recordHistory
		c.AllowAtomicPublish = true
	}
	if b.Function == "" {
		c.MaxConsumers = maxWatchers
	}
	if b.EventType != "" {
		c.Duplicates = bucketDuplicates
	}
	if b.Leases { // history stays 1, or an older revision would reappear when the last one expires
		c.AllowAtomicPublish = true
		// The marker notifies watchers that a key expired. The server raises a key's TTL to the
		// marker's, so a longer marker TTL would extend shorter leases.
		c.SubjectDeleteMarkerTTL = time.Second
	}
	return c
}

// streamConfig returns the configuration of a stream that is not a KV bucket. Only the events
// stream has s.Sources, the buckets whose revisions it copies.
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
		MaxAge:            s.Keep, // the initial retention; an operator may change it
		Duplicates:        s.Duplicates,
		AllowDirect:       true,
	}
	if s.Queue {
		// acknowledged messages are removed, so a recreated consumer repeats nothing
		c.Retention = jetstream.WorkQueuePolicy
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
		// lets a plain `nats sub` receive events; costs a tenth of the write rate
		c.RePublish = &jetstream.RePublish{Source: wire.EventSubjects(), Destination: wire.EventSubjects()}
	}
	return c
}

// Topology returns the configurations of all buckets and streams that the given functions create,
// sorted by stream name. replicas is the JetStream replication factor.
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
