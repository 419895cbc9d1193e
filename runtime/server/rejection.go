package server

import (
	"errors"

	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

// rejection classifies the errors with which JetStream rejects a write, by the action that resolves
// them.
type rejection int

const (
	Unexpected  rejection = iota // Muster's writes should never cause it
	Conflict                     // another write came first; reread and retry
	Transient                    // retry the same write
	NoRoom                       // out of storage until an operator frees or adds some
	Oversized                    // the message exceeds a configured size limit
	Unsupported                  // the stream lacks a required feature until an operator enables it
	Outdated                     // the server version lacks a required feature
)

// JetStream error codes that other packages check for.
const (
	CodeNoMessage      jetstream.ErrorCode = 10037
	CodeStreamNotFound jetstream.ErrorCode = 10059
	CodeOverlap        jetstream.ErrorCode = 10065 // another stream already uses the same subjects
	CodeNoTTL          jetstream.ErrorCode = 10166 // the stream does not allow per-message TTLs
	CodeNoBatches      jetstream.ErrorCode = 10174 // the stream does not allow atomic batches
)

// rejections classifies the error codes that nats-server documents in its errors.json.
var rejections = map[jetstream.ErrorCode]rejection{
	10071: Conflict, // wrong last sequence
	10164: Conflict, // another write to the key is not replicated yet (even if the expected sequence matches)
	10158: Conflict, // an earlier copy of this write is not replicated yet
	10201: Conflict, // a message of the batch is already stored or in flight

	10004: Transient, // incomplete results
	10006: Transient, // the server is joining its cluster
	10007: Transient, // the stream is moving
	10008: Transient, // no leader
	10009: Transient, // the leader has changed
	10041: Transient, // Raft failure: the leader could not replicate the write
	10118: Transient, // the stream is offline
	10194: Transient, // the stream is offline, with a reason given
	10163: Transient, // the last sequence is not known yet
	10167: Transient, // the stream's inbound queue is full
	10176: Transient, // the batch is incomplete
	10210: Transient, // too many batches in flight
	10211: Transient, // too many batches in flight

	10002: NoRoom, // account limit exceeded
	10023: NoRoom, // insufficient resources
	10028: NoRoom, // insufficient memory
	10047: NoRoom, // insufficient disk space
	10077: NoRoom, // the stream is full, or its disk has failed

	10054: Oversized, // message too large
	10097: Oversized, // headers too large

	10111: Unsupported, // rollups are disabled
	10166: Unsupported, // per-message TTLs are disabled
	10174: Unsupported, // atomic batches are disabled

	10177: Outdated, // message ids are not supported in batches
	10185: Outdated, // the required API level is not supported
}

// RejectionOf classifies a JetStream error. An unknown error code, for example from a newer server,
// is transient if its status is 429 or 503.
func RejectionOf(e *jetstream.APIError) rejection {
	if r, ok := rejections[e.ErrorCode]; ok {
		return r
	}
	if e.Code == 429 || e.Code == 503 {
		return Transient
	}
	return Unexpected
}

// AsUnavailable converts err, from a failed JetStream request about resource (such as "bucket
// muster_racks"), to the Unavailable error that Muster returns to its clients. If JetStream replied
// with an error, the message includes that error's description.
func AsUnavailable(resource string, err error) *wire.Error {
	e := wire.Errorf(wire.Unavailable, "JetStream does not answer")
	if api := APIError(err); api != nil {
		e = wire.Errorf(wire.Unavailable, "JetStream rejected a request for %s: %s", resource, api.Description)
	}
	return e.With("reason", wire.JetStreamUnavailable).Because(err)
}

// APIError returns the JetStream API error in err's chain, or nil if there is none.
func APIError(err error) *jetstream.APIError {
	if api, ok := errors.AsType[*jetstream.APIError](err); ok {
		return api
	}
	if js, ok := errors.AsType[jetstream.JetStreamError](err); ok {
		return js.APIError()
	}
	return nil
}
