// Package events keeps Muster's events stream complete. The events stream uses JetStream sourcing
// to copy every revision of some KV buckets, and each copy is an event. Sourcing can lose revisions
// or stop in four ways, and this package handles each:
//
//   - A revision is evicted from the bucket's history before it is copied. The package tracks how
//     far each bucket has been copied, so that package store can delay a write that would evict an
//     uncopied revision (progress.go, tracker.go).
//   - A bucket is restored or recreated and reuses sequences that were already copied, so sourcing
//     skips its new revisions. The package advances the bucket's sequence and writes the skipped
//     keys again (align.go, replay.go).
//   - An older nats-server cannot copy a message with a rollup header. The package replaces the
//     message with one that lacks the header (rollup.go).
//   - Sourcing stalls after a server has failed. The package forces a leader election (stall.go).
//
// Start with [Source], which represents one bucket, and [Tracker], which represents the events
// stream. Package kv creates both, and calls them whenever it polls a stream's info, and on each
// read and write. This package accesses a bucket's messages only through the operations in
// [Bucket].
package events
