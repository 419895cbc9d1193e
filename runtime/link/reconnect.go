package link

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/backoff"
)

// The pause between two rounds of connection attempts is reconnectDelay plus jitter. While the
// servers reject the credentials, it doubles up to maxRejectedDelay.
const (
	reconnectDelay   = 200 * time.Millisecond
	maxRejectedDelay = 15 * time.Second
)

// reconnectState decides how long the NATS client pauses between rounds of connection attempts.
type reconnectState struct {
	conn       atomic.Pointer[nats.Conn] // nil until the first dial has returned
	rejected   atomic.Bool               // a server has rejected the credentials in this round
	rejections atomic.Int32              // rounds with a rejection since the last connection
}

func isRejection(err error) bool { return errors.Is(err, nats.ErrAuthorization) }

// nextReconnectDelay is the NATS client's reconnect delay callback.
func (l *Link) nextReconnectDelay(int) time.Duration {
	r, jitter := &l.reconnect, reconnectDelay/2
	rejected := r.rejected.Swap(false)
	if nc := r.conn.Load(); nc != nil {
		// Until its first connection, the client does not pass rejections to onAsyncError.
		rejected = rejected || isRejection(nc.LastError())
		if nc.Opts.Secure { // a TLS handshake costs the server more, so spread the clients further
			jitter = reconnectDelay
		}
	}
	if !rejected {
		// The count stays: a server can close the connection before the client has read its rejection.
		return reconnectDelay + rand.N(jitter)
	}
	l.onConnectError(nil, nats.ErrAuthorization)
	return backoff.After(int(r.rejections.Add(1))-1, reconnectDelay, maxRejectedDelay) + rand.N(jitter)
}
