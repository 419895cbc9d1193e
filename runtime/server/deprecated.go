package server

import "muster/wire"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Transient].
const Passing = Transient

// Deprecated: Use [Unsupported].
const Unfit = Unsupported

// Deprecated: Use [Unexpected].
const Unlisted = Unexpected

// Deprecated: Use [AsUnavailable].
func Refuses(resource string, err error) *wire.Error { return AsUnavailable(resource, err) }

// Deprecated: Use [GetReply].
type Got = GetReply

// Deprecated: Use [GetRequest].
type Get = GetRequest
