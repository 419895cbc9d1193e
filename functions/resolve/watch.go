package resolve

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/client"
)

// This file re-exports the API for watching a service's backends from package client, so that
// programs can also use it through this package.

// Watcher tracks the backends of one service. It is an alias of [client.Watcher].
type Watcher = client.Watcher

// StaleError reports why and since when a Watcher's backends may be out of date. It is an alias of
// [client.StaleError].
type StaleError = client.StaleError

// Errors that [client.Watcher.Backends] returns, along with the last known backends, when those
// backends may be wrong.
var (
	ErrClosed = client.ErrClosed // the Watcher was closed or its context was canceled
	ErrNobody = client.ErrNobody // no replica is publishing the service's backends
	ErrNotYet = client.ErrNotYet // the first list of backends has not arrived yet
)

// Watch starts watching the backends of a service over nc. It calls [client.Watch].
func Watch(ctx context.Context, nc *nats.Conn, service string) (*Watcher, error) {
	return client.Watch(ctx, nc, service)
}
