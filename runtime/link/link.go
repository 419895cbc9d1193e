package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/network"
	"muster/internal/steer"
	"muster/runtime/pulse"
	"muster/runtime/server"
	"muster/wire"
)

// RequestTimeout is the base timeout for a simple request to a healthy server. Callers should use
// [Link.Timeout], which extends it under overload.
const RequestTimeout = 600 * time.Millisecond

// Link is a process's connection to NATS. It can be created before a server is reachable, and it
// reconnects indefinitely. It also records permission errors and owns the background goroutines
// that depend on the connection.
type Link struct {
	NC       *nats.Conn
	JS       jetstream.JetStream
	Log      *slog.Logger
	Requests *Requester           // sends requests and measures their round trips; nil for a link from [Over]
	Pulse    pulse.StallDetector  // detects pauses of this process or its NATS server; messages received just after one may be old
	Changes  atomic.Uint64        // incremented on every connect and disconnect
	notify   func(connected bool) // called on every connect and disconnect

	// Custom means that the process serves a custom function. It creates no streams or consumers,
	// because the registry does that for it.
	Custom bool

	// Placement returns the node's current part in running a hosted function, and the zero value for any
	// other connection.
	Placement func() steer.Placement

	reconnect      reconnectState
	outdatedLogged atomic.Value // the last server version that was logged as too old

	mu                  sync.Mutex
	denied              map[string]time.Time // time of the last denied publish, by subject
	expected            []*expectation       // see [Link.ExpectDenied]
	sharedDenial        string               // its denial has ended several expectations, whose own denials may follow
	deniedSub           string               // subject of the last denied subscription since connecting
	replyDenialLogged   bool                 // a denied reply was logged since connecting
	unreachableLoggedAt time.Time            // when a failed connection attempt was last logged
	crowd               crowd

	Closing context.Context // done once Close is called
	close   context.CancelFunc
	Work    sync.WaitGroup // goroutines that Close waits for; they must stop when Closing is done

	// Feeding is the context of the feeds: the goroutines that bring in new work, such as bucket
	// watches and queue consumers. They are the first to stop on shutdown; see [Link.StopFeeds].
	Feeding   context.Context
	stopFeeds context.CancelFunc
	feedMu    sync.Mutex     // orders StartFeed and StopFeeds
	feeds     sync.WaitGroup // goroutines started by StartFeed
}

// New returns a link that is not connected yet; call [Link.Dial] next. changed is called on every
// connect and disconnect.
func New(log *slog.Logger, changed func(connected bool)) *Link {
	l := &Link{Log: log, Placement: unplaced, notify: changed, denied: map[string]time.Time{}}
	l.Closing, l.close = context.WithCancel(context.Background())
	l.Feeding, l.stopFeeds = context.WithCancel(l.Closing)
	return l
}

func unplaced() steer.Placement { return steer.Placement{} }

// Dial starts connecting, with name as the connection name. dial opens the connection with the
// given options; see [URL]. An unreachable server is not an error: the link keeps trying in the
// background.
func (l *Link) Dial(name string, dial func(...nats.Option) (*nats.Conn, error)) error {
	nc, err := dial(
		nats.Name(name),
		nats.RetryOnFailedConnect(true),
		nats.MaxReconnects(-1),
		nats.CustomReconnectDelay(l.nextReconnectDelay),
		nats.ReconnectBufSize(-1), // fail publishes while disconnected; never send them late
		nats.IgnoreAuthErrorAbort(),
		nats.PingInterval(2*time.Second),
		nats.MaxPingsOutstanding(2),
		nats.ConnectHandler(l.onConnect),
		nats.ReconnectHandler(l.onConnect),
		nats.DisconnectErrHandler(l.onDisconnect),
		nats.ReconnectErrHandler(l.onConnectError),
		nats.ErrorHandler(l.onAsyncError),
	)
	if err != nil {
		return fmt.Errorf("connect to NATS: %w", err)
	}
	l.NC = nc
	l.reconnect.conn.Store(nc)
	// nats.go subscribes to its reply inbox on the first request. Force that now. A graceful
	// shutdown waits until the connection's subscription count has dropped to a precomputed number,
	// which it would never reach if the inbox subscription were added during the wait.
	_, _ = nc.Request("", nil, time.Second) // the subject is invalid, so nothing is sent
	if l.Requests, err = newRequester(l.Closing, nc); err != nil {
		nc.Close()
		return err
	}
	if l.JS, err = jetstream.New(nc); err != nil {
		nc.Close()
		return fmt.Errorf("set up JetStream: %w", err)
	}
	return nil
}

// Over wraps an existing connection, which the caller continues to own. The link installs no
// handlers, so it does not observe reconnects or permission errors.
func Over(nc *nats.Conn) (*Link, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, fmt.Errorf("set up JetStream: %w", err)
	}
	return &Link{NC: nc, Placement: unplaced, JS: js, Log: slog.New(slog.DiscardHandler)}, nil
}

func (l *Link) onConnect(nc *nats.Conn) {
	l.Changes.Add(1)
	l.reconnect.rejections.Store(0)
	l.mu.Lock()
	l.deniedSub, l.replyDenialLogged, l.unreachableLoggedAt = "", false, time.Time{}
	l.mu.Unlock()
	l.Log.Info("connected", "server", nc.ConnectedUrlRedacted(), "server_name", nc.ConnectedServerName())
	l.notify(true)
}

func (l *Link) onDisconnect(_ *nats.Conn, err error) {
	l.Changes.Add(1)
	if l.Closing.Err() == nil {
		l.Log.Warn("disconnected", "cause", err)
	}
	l.notify(false)
}

// Close cancels the background goroutines, flushes published messages and closes the connection. It
// stops waiting for the flush when ctx is done, but always waits for the goroutines to exit.
func (l *Link) Close(ctx context.Context) error {
	l.close()
	l.StopFeeds()
	defer l.Work.Wait()
	if !l.NC.IsConnected() {
		l.NC.Close()
		return nil
	}
	closed := l.NC.StatusChanged(nats.CLOSED)
	if err := l.NC.Drain(); err != nil {
		l.NC.Close()
		if errors.Is(err, nats.ErrConnectionReconnecting) { // disconnected since the check above
			return nil
		}
		return fmt.Errorf("drain connection: %w", err)
	}
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		l.NC.Close()
		return fmt.Errorf("drain connection: %w", ctx.Err())
	}
}

// MaxValue returns the size limit in bytes for a stored value, reply or error: the server's maximum
// payload minus a reserve for headers.
func (l *Link) MaxValue() int {
	limit := int(l.NC.MaxPayload())
	if limit <= 0 {
		limit = 1 << 20 // not connected yet: the server's default
	}
	return max(limit-headerReserve, limit/2) // reserve at most half of a small limit
}

// headerReserve is the number of bytes in each message that are reserved for headers.
const headerReserve = 16 << 10

// Outdated returns an error if the connected server is older than Muster requires, and nil
// otherwise. The version of a server without JetStream is ignored, because such a server only
// forwards requests.
func (l *Link) Outdated() *wire.Error {
	if hasJetStream, _ := l.NC.ConnectedServerJetStream(); !hasJetStream {
		return nil
	}
	return server.TooOld(l.NC.ConnectedServerVersion())
}

// removalWait is the time allowed for a server to remove the files of a deleted stream or consumer.
const removalWait = 400 * time.Millisecond

// AwaitRemoval sleeps briefly. Call it before recreating a stream or consumer that was deleted. The
// server reports "not found" before it has removed the old files. A resource created under the same
// name in that window loses its files too: it appears healthy but stores nothing until the server
// restarts.
func (l *Link) AwaitRemoval() { ctxtime.Sleep(l.Closing, removalWait) }

// AwaitsRegistry explains why a stream or consumer of a custom function does not exist.
const AwaitsRegistry = "the registry has not created it yet"

// MakeStream creates a stream. It fails if the server is too old, because an old server silently
// ignores settings that it does not support.
func (l *Link) MakeStream(ctx context.Context, c jetstream.StreamConfig) (jetstream.Stream, error) {
	if e := l.Outdated(); e != nil {
		return nil, e
	}
	return l.JS.CreateStream(ctx, c)
}

// LogIfOutdated reports whether err is a "server too old" error, and if so logs it. The error
// affects all buckets and streams alike, so it is logged only once for each server version.
func (l *Link) LogIfOutdated(err *wire.Error) bool {
	if err == nil || err.Details["reason"] != wire.ServerTooOld {
		return false
	}
	version := err.Details["server_version"]
	if l.outdatedLogged.Swap(version) != version {
		l.Log.Error("nats server too old; writes are disabled", "server_version", version, "needed_version", server.Needed)
	}
	return true
}

// StartFeed starts a feed: it runs f in a new goroutine with the [Link.Feeding] context. It returns
// false, without running f, if that context is already done.
func (l *Link) StartFeed(f func(ctx context.Context)) bool {
	l.feedMu.Lock()
	defer l.feedMu.Unlock()
	if l.Feeding.Err() != nil {
		return false
	}
	l.feeds.Go(func() { f(l.Feeding) })
	return true
}

// StopFeeds permanently cancels the [Link.Feeding] context and waits for the goroutines that
// [Link.StartFeed] started.
func (l *Link) StopFeeds() {
	l.feedMu.Lock()
	l.stopFeeds()
	l.feedMu.Unlock()
	l.feeds.Wait()
}

// Ask sends a JetStream API request, limited by [Link.Timeout], and decodes the JSON response into
// reply.
func (l *Link) Ask(ctx context.Context, subject string, body []byte, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timeout())
	defer cancel()
	msg, err := l.NC.RequestWithContext(ctx, subject, body)
	if err != nil {
		return fmt.Errorf("request to %s: %w", subject, err)
	}
	if err := json.Unmarshal(msg.Data, reply); err != nil {
		return fmt.Errorf("decode reply from %s: %w", subject, err)
	}
	return nil
}

// URL returns a dial function for a comma-separated list of NATS server URLs.
func URL(url string) func(...nats.Option) (*nats.Conn, error) {
	return func(o ...nats.Option) (*nats.Conn, error) { return network.ConnectNATS(url, o...) }
}

// Captures checks whether any stream stores messages published to one of the subjects. It returns a
// description of the first such overlap for an operator, or "" if there is none.
func (l *Link) Captures(ctx context.Context, subjects []string) (string, error) {
	for _, subject := range subjects {
		names := l.JS.StreamNames(ctx, jetstream.WithStreamListSubject(subject))
		var streams []string
		for name := range names.Name() {
			streams = append(streams, name)
		}
		if err := names.Err(); err != nil && !errors.Is(err, jetstream.ErrEndOfData) {
			return "", err
		}
		if len(streams) > 0 {
			return fmt.Sprintf("stream %s captures %s; remove that from its subjects", strings.Join(streams, ", "), subject), nil
		}
	}
	return "", nil
}
