package flow

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
)

// Metered is the last dial option of a connection for bulk transfers. It enables [Busy].
//
// The connection sends a ping every second, because a server does not check a client from which it
// receives data. It waits two minutes for the replies, which queue behind the data.
func Metered(o *nats.Options) error {
	m := &meter{dialer: o.CustomDialer}
	if m.dialer == nil {
		m.dialer = &net.Dialer{Timeout: o.Timeout}
	}
	o.CustomDialer, o.PingInterval, o.MaxPingsOut = m, time.Second, 120
	return nil
}

// meter adds up the time that the sockets of one NATS connection spend receiving.
type meter struct {
	dialer nats.CustomDialer
	busy   atomic.Int64 // a time.Duration
}

func (m *meter) Dial(network, address string) (net.Conn, error) {
	conn, err := m.dialer.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return meteredConn{conn, m}, nil
}

type meteredConn struct {
	net.Conn
	meter *meter
}

// A read that waits longer than maxGap, or than maxPerByte for each byte, was waiting for the sender and
// not for the link. The second limit keeps pings from counting as a transfer.
const (
	maxGap     = 250 * time.Millisecond
	maxPerByte = 250 * time.Microsecond
)

func (c meteredConn) Read(p []byte) (int, error) {
	began := time.Now()
	n, err := c.Conn.Read(p)
	c.meter.busy.Add(int64(min(time.Since(began), maxGap, time.Duration(n)*maxPerByte)))
	return n, err
}

// Busy starts a stopwatch that runs only while nc receives bytes, even those of an incomplete message.
// It thus tells a slow link from a slow server. Without [Metered], the stopwatch always runs.
func Busy(nc *nats.Conn) func() time.Duration {
	if m, ok := nc.Opts.CustomDialer.(*meter); ok {
		before := m.busy.Load()
		return func() time.Duration { return time.Duration(m.busy.Load() - before) }
	}
	began := time.Now()
	return func() time.Duration { return time.Since(began) }
}

// WithSilence returns a context that is cancelled when nc has received nothing for limit in total. Its
// cause is then [context.DeadlineExceeded]. Without [Metered], limit is a plain timeout.
func WithSilence(ctx context.Context, nc *nats.Conn, limit time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := nc.Opts.CustomDialer.(*meter); !ok {
		return context.WithTimeout(ctx, limit)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	began, busy := time.Now(), Busy(nc)
	go func() {
		for left := limit; left > 0; left = limit - time.Since(began) + busy() {
			select {
			case <-ctx.Done():
				return
			case <-time.After(max(left, maxGap)):
			}
		}
		cancel(context.DeadlineExceeded)
	}()
	return ctx, func() { cancel(nil) }
}
