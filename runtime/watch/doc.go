// Package watch reads KV buckets for callers that do not write to them. Start with the entry point
// that fits:
//
//   - [Last] reads one key once.
//   - [Follow] watches the current value of one key.
//   - [All] watches every new revision in a bucket.
//   - [Mirror] keeps an in-memory copy of a bucket and tells its caller when the copy may be stale.
//   - [Consumer] reads any JetStream stream, not only a bucket's, through a single consumer.
//
// A plain NATS watcher can stop delivering without an error: for about 20 s after a server restart,
// and permanently when its bucket is recreated. The watches here detect that from missed heartbeats
// and gaps in the delivery sequence, and then create a new consumer. They also replace their
// consumer periodically. They are all built on package muster/runtime/internal/reader.
package watch
