package server

import (
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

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

// Deprecated: Use [DecodeAck].
func Published(reply *nats.Msg) (isNew bool, err error) { return DecodeAck(reply) }

// Deprecated: Use [CheckLeaderVersion].
func ServedBy(c jetstream.StreamConfig) *wire.Error { return CheckLeaderVersion(c) }
