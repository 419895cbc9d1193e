package kv

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Account.Poll].
func (a *Account) Look() { a.Poll() }

// Deprecated: Use [Bucket.Forbidden].
func (k *Bucket) Barred() bool { return k.Forbidden() }
