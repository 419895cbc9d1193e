// Package kv gives Muster's services access to their JetStream KV buckets and streams. Start with
// [NewAccount], which hands out the other two types:
//
//   - A [Bucket] reads from its stream's leader and writes with compare-and-set. It implements the
//     storage interfaces of packages store (record updates) and index (in-memory views).
//   - A [Stream] is a stream that is not a bucket: the events stream, or a queue of triggers
//     (asynchronous requests).
//
// Both are polled in the background and created if they are missing. Unexpected settings are
// reported, never changed.
//
// The events stream is Muster's change log: it copies the revisions of some buckets through
// JetStream sourcing. Package muster/runtime/internal/events ensures that the stream misses no
// revision; Bucket and Stream call that package on each poll, read and write.
package kv
