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

	"muster/internal/network"
	"muster/runtime/pulse"
	"muster/runtime/server"
	"muster/wire"
)

// LookTimeout is how long a healthy server may take to answer a simple request. Calls use
// [Link.Timeout], which extends it under overload.
const LookTimeout = 600 * time.Millisecond

// Link is one process's connection to NATS. It is made before there is a server, and follows servers and permissions as they come and go.
type Link struct {
	NC       *nats.Conn
	JS       jetstream.JetStream
	Log      *slog.Logger
	Requests *Requester
	Pulse    pulse.Pulse
	Changes  atomic.Uint64        // counts connections and their ends
	notify   func(connected bool) // it has come or gone

	outdatedTold atomic.Value // the last server version that was said to be too old

	mu              sync.Mutex
	denied          map[string]time.Time // subjects the server refused us, and when
	tried           map[string]func()    // what may be refused, and nobody minds
	deaf            string               // the last subscription that the server refused us on this link
	mute            bool                 // it was said that the server refuses answers on this link
	unreachableTold time.Time            // when it was last said that no server can be reached

	Closing context.Context
	close   context.CancelFunc
	Work    sync.WaitGroup

	Feeding   context.Context // of what hears and takes work, which ends first
	stopFeeds context.CancelFunc
	feedMu    sync.Mutex
	feeds     sync.WaitGroup
}

// New makes a link that is dialled later. Whenever it has come or gone, changed is called.
func New(log *slog.Logger, changed func(connected bool)) *Link {
	l := &Link{Log: log, notify: changed, denied: map[string]time.Time{}, tried: map[string]func(){}}
	l.Closing, l.close = context.WithCancel(context.Background())
	l.Feeding, l.stopFeeds = context.WithCancel(l.Closing)
	return l
}

// Dial connects under a name. It does not wait for the server and fails only on options that can never work.
func (l *Link) Dial(name string, dial func(...nats.Option) (*nats.Conn, error)) error {
	nc, err := dial(
		nats.Name(name),
		nats.RetryOnFailedConnect(true),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(200*time.Millisecond),
		nats.ReconnectJitter(100*time.Millisecond, 200*time.Millisecond),
		nats.ReconnectBufSize(-1), // nothing is sent later than its caller thinks
		nats.IgnoreAuthErrorAbort(),
		nats.PingInterval(2*time.Second),
		nats.MaxPingsOutstanding(2),
		nats.ConnectHandler(l.connected),
		nats.ReconnectHandler(l.connected),
		nats.DisconnectErrHandler(l.disconnected),
		nats.ReconnectErrHandler(l.unreachable),
		nats.ErrorHandler(l.asyncError),
	)
	if err != nil {
		return fmt.Errorf("connect to NATS: %w", err)
	}
	l.NC = nc
	// The client subscribes to the answers to its requests with the first one. That must not come while somebody waits, at the end, for
	// the connection to have fewer subscriptions.
	_, _ = nc.Request("", nil, time.Second) // to nowhere: nothing is sent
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

// Over makes a link of a connection that stays its owner's, and hears nothing of its troubles.
func Over(nc *nats.Conn) (*Link, error) {
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, fmt.Errorf("set up JetStream: %w", err)
	}
	return &Link{NC: nc, JS: js, Log: slog.New(slog.DiscardHandler)}, nil
}

func (l *Link) connected(nc *nats.Conn) {
	l.Changes.Add(1)
	l.mu.Lock()
	l.deaf, l.mute, l.unreachableTold = "", false, time.Time{}
	l.mu.Unlock()
	l.Log.Info("connected", "server", nc.ConnectedUrlRedacted(), "server_name", nc.ConnectedServerName())
	l.notify(true)
}

func (l *Link) disconnected(_ *nats.Conn, err error) {
	l.Changes.Add(1)
	if l.Closing.Err() == nil {
		l.Log.Warn("disconnected", "cause", err)
	}
	l.notify(false)
}

// Close ends the connection after what was published has left, within the time ctx gives.
func (l *Link) Close(ctx context.Context) error {
	l.close()
	l.EndFeeds()
	defer l.Work.Wait()
	if !l.NC.IsConnected() {
		l.NC.Close()
		return nil
	}
	closed := l.NC.StatusChanged(nats.CLOSED)
	if err := l.NC.Drain(); err != nil {
		l.NC.Close()
		if errors.Is(err, nats.ErrConnectionReconnecting) { // it was lost this moment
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

// MaxValue is the size of the largest record, reply or error: what the server takes, less room for headers.
func (l *Link) MaxValue() int {
	limit := int(l.NC.MaxPayload())
	if limit <= 0 {
		limit = 1 << 20 // not connected yet: the server's default
	}
	return max(limit-headerRoom, limit/2) // of less than twice the room, half
}

// headerRoom is what the contract keeps free for headers in a message.
const headerRoom = 16 << 10

// Outdated is the error of asking something new of the server that this process is connected to, nil if it is new enough. One
// without JetStream only passes on what it is asked.
func (l *Link) Outdated() *wire.Error {
	if has, _ := l.NC.ConnectedServerJetStream(); !has {
		return nil
	}
	return server.TooOld(l.NC.ConnectedServerVersion())
}

// removalTakes is how long a server is given to remove the files of a stream or a consumer.
const removalTakes = 400 * time.Millisecond

// AwaitRemoval waits before something is made again that was found gone. A server says "not found" before it has removed the files. What is
// made under the same name until then loses its own with them: it looks well, and stores nothing until the server is restarted.
func (l *Link) AwaitRemoval() {
	select {
	case <-time.After(removalTakes):
	case <-l.Closing.Done():
	}
}

// MakeStream makes a stream, unless the server would leave out what it does not know.
func (l *Link) MakeStream(ctx context.Context, c jetstream.StreamConfig) (jetstream.Stream, error) {
	if e := l.Outdated(); e != nil {
		return nil, e
	}
	return l.JS.CreateStream(ctx, c)
}

// TellsOutdated logs that the server is too old, if that is the trouble: once for a version, since it concerns all buckets and
// streams alike.
func (l *Link) TellsOutdated(trouble *wire.Error) bool {
	if trouble == nil || trouble.Details["reason"] != wire.ServerTooOld {
		return false
	}
	version := trouble.Details["server_version"]
	if l.outdatedTold.Swap(version) != version {
		l.Log.Error("nats server too old, nothing is written", "server_version", version, "needed_version", server.Needed)
	}
	return true
}

// Hear runs what hears until the feeds end; false when they have.
func (l *Link) Hear(f func(ctx context.Context)) bool {
	l.feedMu.Lock()
	defer l.feedMu.Unlock()
	if l.Feeding.Err() != nil {
		return false
	}
	l.feeds.Go(func() { f(l.Feeding) })
	return true
}

// EndFeeds ends for good what hears.
func (l *Link) EndFeeds() {
	l.feedMu.Lock()
	l.stopFeeds()
	l.feedMu.Unlock()
	l.feeds.Wait()
}

// Ask asks the JetStream API.
func (l *Link) Ask(ctx context.Context, subject string, body []byte, reply any) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timeout())
	defer cancel()
	msg, err := l.NC.RequestWithContext(ctx, subject, body)
	if err != nil {
		return fmt.Errorf("ask %s: %w", subject, err)
	}
	if err := json.Unmarshal(msg.Data, reply); err != nil {
		return fmt.Errorf("decode answer of %s: %w", subject, err)
	}
	return nil
}

// URL dials a NATS URL, which may list several servers with commas between them.
func URL(url string) func(...nats.Option) (*nats.Conn, error) {
	return func(o ...nats.Option) (*nats.Conn, error) { return network.ConnectNATS(url, o...) }
}

// Captures says which streams take a message on one of the subjects; "" when none does.
func (l *Link) Captures(ctx context.Context, subjects []string) (string, error) {
	for _, subject := range subjects {
		names := l.JS.StreamNames(ctx, jetstream.WithStreamListSubject(subject))
		var taken []string
		for name := range names.Name() {
			taken = append(taken, name)
		}
		if err := names.Err(); err != nil && !errors.Is(err, jetstream.ErrEndOfData) {
			return "", err
		}
		if len(taken) > 0 {
			return fmt.Sprintf("stream %s captures %s; remove that from its subjects", strings.Join(taken, ", "), subject), nil
		}
	}
	return "", nil
}
