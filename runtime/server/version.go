package server

import (
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/health"
	"muster/wire"
)

// Needed is the oldest nats-server version that Muster supports: the first that accepts message ids
// in atomic batches, which older releases of Muster write. Servers without atomic batches silently
// ignore the batch headers and store the messages one by one.
const Needed = "2.12.1"

// TooOld returns an error if version is older than [Needed], and nil otherwise. An empty version
// means a server older than 2.11. A version that cannot be parsed is accepted.
func TooOld(version string) *wire.Error {
	if version != "" && !health.OlderThan(version, Needed) {
		return nil
	}
	if version == "" {
		version = "older than 2.11"
	}
	return wire.Errorf(wire.Unavailable, "the NATS server is %s, and Muster needs %s or newer", version, Needed).
		With("reason", wire.ServerTooOld).With("server_version", version).With("needed_version", Needed)
}

// CheckLeaderVersion returns an error if the stream's current leader is too old, and nil otherwise. c must
// come from a stream info reply, whose metadata has the leader's version. In a cluster with mixed
// versions, the result can change when the leader changes.
func CheckLeaderVersion(c jetstream.StreamConfig) *wire.Error {
	return TooOld(c.Metadata[health.VersionKey])
}
