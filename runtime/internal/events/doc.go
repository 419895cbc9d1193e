// Package events keeps Muster's events stream complete. The events stream uses JetStream sourcing
// to copy every revision of some KV buckets, and each copy is an event. Sourcing can lose revisions
// or stop in four ways, and this package handles each:
//
//   - A revision is evicted from the bucket's history before it is copied. The package tracks how far
//     each bucket has been copied, so that package store can delay writes (progress.go, tracker.go).
//   - A bucket is restored or recreated and reuses sequences that were already copied. The package
//     advances the bucket's sequence and rewrites the affected keys (align.go, replay.go).
//   - An older server cannot copy a message with a rollup header. The package replaces the message
//     (rollup.go).
//   - Sourcing stalls after a server has failed. The package forces a leader election (stall.go).
//
// Start with [Source], which represents one bucket, and [Tracker], which represents the events
// stream. Package kv creates both and calls them on each poll, read and write. This package accesses
// a bucket's messages only through the operations in [Bucket].
package events
