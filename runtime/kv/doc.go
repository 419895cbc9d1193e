// Package kv gives functions access to their JetStream KV buckets and streams. Start with
// [NewAccount], which hands out the other two types:
//
//   - A [Bucket] reads from its stream's leader and writes with compare-and-set. It implements the
//     storage interfaces of packages store (record updates) and index (in-memory views).
//   - A [Stream] is a stream that is not a bucket: the events stream, or a queue of triggers.
//
// A background loop requests the stream info of each Bucket and Stream, to learn whether it is
// usable, and creates a missing one. The exception is a bucket of durable records that this process
// has seen before: an empty replacement would hide the loss. If the settings differ from Muster's,
// they are left unchanged, a warning is logged, and the readiness check fails.
//
// The events stream is Muster's change log: it copies the revisions of some buckets through
// JetStream sourcing. Bucket and Stream call package muster/runtime/internal/events, which keeps a
// write from evicting a revision that the stream has not copied yet.
package kv
