package kv

import "muster/runtime/watch"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Account.Poll].
func (a *Account) Look() { a.Poll() }

// Deprecated: Use [Bucket.Forbidden].
func (k *Bucket) Barred() bool { return k.Forbidden() }

// Look implements queue.Source, whose released methods cannot be renamed.
//
// Deprecated: Use [Bucket.Poll].
func (k *Bucket) Look() { k.Poll() }

// Look implements queue.Source.
//
// Deprecated: Use [Stream.Poll].
func (s *Stream) Look() { s.Poll() }

// Told implements [watch.Leader].
//
// Deprecated: Use [Bucket.LastPoll].
func (k *Bucket) Told() watch.StreamState { return k.LastPoll() }
