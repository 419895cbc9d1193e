package assets

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/flow"
	"muster/runtime"
	"muster/runtime/ask"
	"muster/runtime/server"
	"muster/wire"
)

const (
	// maxBacklog is how long chunks may queue on a link that has become slow. It is less than the time
	// after which the server drops a slow consumer.
	maxBacklog = 5 * time.Second
	// maxRedials is how often in a row a chunk is requested again because its connection was closed.
	maxRedials = 2
	// linger is how long an unused connection stays open for the next file.
	linger = 2 * time.Second
)

// Downloader fetches chunks on a connection of its own, so that the hive's pings, reports, leases and
// declarations never wait behind one. All downloads share its [flow.Window].
type Downloader struct {
	bus *runtime.Bus

	turn  chan struct{} // held by the request that is next to be sent
	freed chan struct{} // wakes that request

	mu       sync.Mutex
	nc       *nats.Conn // nil until a file is needed; the bus's if no other could be opened
	idle     *time.Timer
	window   flow.Window
	inFlight int // bytes
}

// NewDownloader returns a downloader that connects like bus, once it is needed.
func NewDownloader(bus *runtime.Bus) *Downloader {
	return &Downloader{bus: bus, turn: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
}

// Close closes the connection, unless it is in use. It then closes by itself when its requests have ended.
func (d *Downloader) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.nc != nil && d.inFlight == 0 {
		d.discard(d.nc)
		d.nc = nil
	}
}

func (d *Downloader) discard(nc *nats.Conn) {
	if nc != d.bus.Conn() {
		nc.Close()
	}
}

// Ahead returns the number of chunks that a download should fetch at once.
func (d *Downloader) Ahead() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return min(max(int(d.window)/wire.FileChunk, 1), maxAhead)
}

// Fetch fetches one chunk, in as many pieces as the window requires. The result's length differs
// from size if the stored chunk's does.
func (d *Downloader) Fetch(ctx context.Context, subject string, size int) (data []byte, err error) {
	for redials := 0; len(data) < size; {
		piece, asked, err := d.piece(ctx, subject, len(data), size)
		switch {
		case errors.Is(err, nats.ErrConnectionClosed) && redials < maxRedials:
			redials++
		case err != nil:
			return nil, err
		case len(piece) != asked || asked == size: // older replicas always send the whole chunk
			return piece, nil
		default:
			data, redials = append(data, piece...), 0
		}
	}
	return data, nil
}

// piece requests the bytes of a chunk that follow offset, or as many as the window allows.
func (d *Downloader) piece(ctx context.Context, subject string, offset, size int) (data wire.Raw, asked int, err error) {
	nc, asked, queued, err := d.reserve(ctx, size-offset)
	if err != nil {
		return nil, 0, err
	}
	header := map[string]string{wire.HeaderTimeout: requestTimeout.String()}
	if asked < size {
		header[wire.HeaderRange] = fmt.Sprintf("%d-%d", offset, offset+asked-1)
	}
	busy := flow.Busy(nc)
	if queued > 0 && queued+asked > wire.FileChunk {
		defer time.AfterFunc(maxBacklog, func() {
			if busy() > maxBacklog/2 {
				d.discard(nc) // and with it the backlog
			}
		}).Stop()
	}
	ctx, cancel := flow.WithSilence(ctx, nc, requestTimeout)
	defer cancel()
	if err = ask.Send(ctx, nc, subject, header, nil, &data); errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		d.discard(nc) // it may be broken
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil && nc == d.nc {
		d.window = d.window.After(queued+len(data), busy())
	}
	d.inFlight -= asked
	d.idle.Reset(linger)
	select {
	case d.freed <- struct{}{}:
	default:
	}
	return data, asked, err
}

// reserve waits for a connection with room for up to want bytes. queued is the number of bytes that will
// arrive before them. Requests get their turn in order, so that a small file does not wait for a large one.
func (d *Downloader) reserve(ctx context.Context, want int) (nc *nats.Conn, granted, queued int, err error) {
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return nil, 0, 0, ctx.Err()
	}
	for ctx.Err() == nil {
		d.mu.Lock()
		nc, granted, queued = d.nc, min(want, int(d.window)), d.inFlight
		isOpen := nc != nil && !nc.IsClosed()
		if isOpen && queued+granted <= int(d.window) {
			d.inFlight += granted
			d.mu.Unlock()
			return nc, granted, queued, nil
		}
		d.mu.Unlock()
		if !isOpen {
			if err := d.connect(); err != nil {
				return nil, 0, 0, err
			}
			continue
		}
		select {
		case <-d.freed:
		case <-ctx.Done():
		}
	}
	return nil, 0, 0, ctx.Err()
}

// connect opens the connection for files, preferably to the server that the hive is connected to.
func (d *Downloader) connect() error {
	url := d.bus.Conn().ConnectedUrl()
	if url == "" {
		return server.NotConnected()
	}
	nc, err := d.bus.Dial("files", nats.NoReconnect(), nats.DontRandomize(), nats.Timeout(requestTimeout/2),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // the requests fail too
		func(o *nats.Options) error {
			o.Servers = append([]string{url}, o.Servers...)
			return flow.Metered(o)
		})
	if err != nil { // the account may have reached its limit of connections
		nc = d.bus.Conn()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.nc, d.window, d.idle = nc, flow.MinWindow, time.AfterFunc(linger, d.Close)
	return nil
}
