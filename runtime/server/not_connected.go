package server

import "muster/wire"

// NotConnected returns the error for a request that is made while there is no NATS connection.
func NotConnected() *wire.Error {
	return wire.Errorf(wire.Unavailable, "not connected to NATS").With("reason", wire.NotConnected)
}
