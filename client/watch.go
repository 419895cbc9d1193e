package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/runtime/link"
	"muster/runtime/watch"
	"muster/wire"
)

// Errors that [Watcher.Backends] returns when its result may be wrong.
var (
	// ErrClosed means that the Watcher or its connection was closed, or that its context is done.
	ErrClosed = errors.New("closed")
	// ErrNobody means that the service's result is absent from its KV bucket or has expired. Either
	// the service is not defined, or no resolver is running to refresh the result.
	ErrNobody = errors.New("no replica is resolving the service")
	// ErrNotYet means that the Watcher has not received a result yet, or that the service's source
	// of backends, such as DNS, has not replied yet.
	ErrNotYet = errors.New("not resolved yet")
)

// StaleError reports since when and why the backends may be out of date.
type StaleError struct {
	Since  time.Time
	Reason string
}

func (e *StaleError) Error() string {
	return fmt.Sprintf("stale since %s: %s", e.Since.UTC().Format(time.RFC3339), e.Reason)
}

// Watcher keeps the current backends of one service in memory. Create one with [Watch].
//
// The resolver stores the result for each service, a [wire.Copy], in a KV bucket and rewrites it
// every [wire.CopyRefresh]. The key expires after [wire.CopyTTL] without a rewrite. A Watcher
// watches that key.
type Watcher struct {
	service string
	nc      *nats.Conn
	ctx     context.Context //nolint:containedctx // Backends must report ErrClosed as soon as it is done
	cancel  context.CancelFunc
	changes chan struct{}
	done    chan struct{} // closed when run has returned
	state   atomic.Pointer[watchState]
	// set at a disconnect; nil again once the key has been read after the reconnect
	disconnectedAt atomic.Pointer[time.Time]
}

// watchState is what a Watcher last received. It is immutable and replaced as a whole.
type watchState struct {
	resolved   *wire.Copy[wire.Backend] // the last valid result; nil if there was none
	ttl        time.Duration            // how long after the DNS query the result stays fresh; 0 for no limit
	receivedAt time.Time                // when the key was last read
	stored     time.Time                // when the result was written, on the local clock
	err        error                    // why resolved is nil or no longer reflects the key; nil if it does
}

// Watch watches the backends of a service until ctx is done or the Watcher is closed. It returns
// immediately; [Watcher.Backends] returns [ErrNotYet] until the first result arrives.
//
// The Watcher never closes nc. The NATS user only needs permission to read the key <service> of the
// bucket muster_resolved.
func Watch(ctx context.Context, nc *nats.Conn, service string) (*Watcher, error) {
	if err := wire.CheckName("service", service); err != nil {
		return nil, err
	}
	l, err := link.Over(nc)
	if err != nil {
		return nil, err
	}
	w := &Watcher{service: service, nc: nc, changes: make(chan struct{}, 1), done: make(chan struct{})}
	w.ctx, w.cancel = context.WithCancel(ctx)
	w.state.Store(&watchState{err: ErrNotYet})
	go w.run(l)
	return w, nil
}

// Backends returns the current backends of the service, sorted by name. An empty result without an
// error means that the service has no backends.
//
// With [ErrNobody], [ErrNotYet] or a [*StaleError], it returns the last known backends, if any,
// which may be out of date. With [ErrClosed] it returns no backends.
func (w *Watcher) Backends() ([]wire.Backend, error) {
	if w.ctx.Err() != nil || w.nc.IsClosed() {
		return nil, ErrClosed
	}
	now, state := time.Now(), w.state.Load()
	if state.resolved == nil {
		return nil, state.err
	}
	return slices.Clone(state.resolved.Backends), w.checkFresh(state, now)
}

// checkFresh returns why the last result may be out of date, or nil if it is fresh.
func (w *Watcher) checkFresh(state *watchState, now time.Time) error {
	// observed is when the source was queried. AgeMS is the age that the result had when it was
	// stored.
	observed := state.stored.Add(-time.Duration(state.resolved.AgeMS) * time.Millisecond)
	disconnectedAt := w.disconnectedAt.Load()
	switch {
	case disconnectedAt != nil:
		return &StaleError{*disconnectedAt, "the NATS connection is down"}
	case state.err != nil:
		return state.err
	case state.resolved.Status == wire.StatusUnresolved:
		return fmt.Errorf("%w: %s", ErrNotYet, state.resolved.Reason)
	case now.Sub(state.stored) > wire.CopyTTL: // the key must have expired, even if the server has not reported that
		return ErrNobody
	case state.resolved.Status == wire.StatusStale:
		return &StaleError{observed.Add(state.ttl), state.resolved.Reason}
	// wire.FreshFor is a grace period, in which the next DNS query may still be in flight.
	case state.resolved.Source == wire.SourceDNS && now.Sub(observed) > state.ttl+wire.FreshFor:
		return &StaleError{observed.Add(state.ttl), "the DNS answer expired and was not refreshed"}
	// The resolver has stopped rewriting the key, so backend changes may be missing.
	case now.Sub(state.stored) > 2*wire.CopyRefresh:
		return &StaleError{state.stored, "no update from the resolving replica"}
	}
	return nil
}

// Changes returns a channel that receives a signal whenever the result of Backends may have
// changed. The channel is closed when the Watcher is closed.
func (w *Watcher) Changes() <-chan struct{} { return w.changes }

// Close stops the Watcher, after which Backends returns [ErrClosed]. Close is idempotent.
func (w *Watcher) Close() {
	w.cancel()
	<-w.done
}

// recheckInterval is how often run checks whether the result has gone stale with age.
const recheckInterval = 250 * time.Millisecond

// run starts watchKey, and signals on w.changes when the result of Backends changes through age or
// through the connection's status. It returns when the Watcher or its connection is closed.
func (w *Watcher) run(l *link.Link) {
	defer close(w.done)
	statuses := w.nc.StatusChanged(nats.CONNECTED, nats.RECONNECTING, nats.DISCONNECTED, nats.CLOSED)
	defer w.nc.RemoveStatusListener(statuses)
	defer close(w.changes)
	var watching sync.WaitGroup
	watching.Go(func() { w.watchKey(l) })
	defer watching.Wait()
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	last := w.fingerprint()
	for {
		select {
		case <-w.ctx.Done():
			return
		case <-statuses:
		case <-tick.C:
		}
		w.checkConnection()
		if current := w.fingerprint(); current != last {
			last = current
			w.signal()
		}
		if w.nc.IsClosed() {
			w.cancel()
			return
		}
	}
}

// refreshTimeout is how long watchKey waits for the next rewrite of the key before it restarts the
// watch. The bucket may have been recreated, which an existing watch does not notice. The timeout
// does not apply while the key is absent, because no rewrite is due then.
const refreshTimeout = wire.CopyRefresh + wire.CopyRefresh/4

// watchKey watches the service's key until the Watcher is closed.
func (w *Watcher) watchKey(l *link.Link) {
	for w.ctx.Err() == nil {
		ctx, restart := context.WithCancel(w.ctx)
		overdue := time.AfterFunc(refreshTimeout, restart)
		watch.Follow(ctx, l, wire.BucketResolved, w.service, func(s watch.Observation) {
			if s.Revision.Absent() {
				overdue.Stop()
			} else {
				overdue.Reset(refreshTimeout)
			}
			w.update(s)
		})
		overdue.Stop()
		restart()
	}
}

// checkConnection sets w.disconnectedAt when the connection is down, and clears it once the
// connection is back and the key has been read again.
func (w *Watcher) checkConnection() {
	now, disconnectedAt := time.Now(), w.disconnectedAt.Load() // take the time first, so that it precedes any read after a reconnect
	switch {
	case w.nc.IsConnected() && disconnectedAt != nil && w.state.Load().receivedAt.After(*disconnectedAt):
		w.disconnectedAt.Store(nil)
	case !w.nc.IsConnected() && disconnectedAt == nil:
		w.disconnectedAt.Store(&now)
	}
}

// fingerprint returns the result of Backends in a comparable form. It omits ExpiresAt, which
// changes each time a backend renews its registration.
func (w *Watcher) fingerprint() string {
	backends, err := w.Backends()
	for i := range backends {
		backends[i].ExpiresAt = nil
	}
	return fmt.Sprint(backends, err)
}

// update records a new revision of the key, or the error that prevents reading the key. The
// previous backends are retained unless the revision holds a valid result.
func (w *Watcher) update(s watch.Observation) {
	now, last := time.Now(), w.state.Load()
	next := &watchState{resolved: last.resolved, ttl: last.ttl, receivedAt: now, stored: last.stored}
	switch {
	case s.Blind != nil:
		next.receivedAt = last.receivedAt
		next.err = &StaleError{now, s.Blind.Error()}
		if last.err != nil && last.resolved != nil {
			next.err = last.err
		}
		if last.resolved == nil {
			next.err = fmt.Errorf("%w: %w", ErrNotYet, s.Blind)
		}
	case s.Revision.Absent():
		next.err = ErrNobody
	default:
		c, ttl, err := decodeResolved(s.Revision.Value)
		if err != nil {
			next.err = &StaleError{now, "the stored result cannot be decoded"}
			break
		}
		next.resolved, next.ttl, next.stored, next.err = c, ttl, s.Stored, nil
	}
	w.state.Store(next)
	w.checkConnection()
	w.signal()
}

// signal wakes the reader of Changes without blocking.
func (w *Watcher) signal() {
	select {
	case w.changes <- struct{}{}:
	default:
	}
}

// decodeResolved decodes a stored result and its TTL, and sorts the backends by name.
func decodeResolved(value []byte) (c *wire.Copy[wire.Backend], ttl time.Duration, err error) {
	c = &wire.Copy[wire.Backend]{}
	if err := json.Unmarshal(value, c); err != nil {
		return nil, 0, err
	}
	slices.SortFunc(c.Backends, func(a, b wire.Backend) int { return strings.Compare(a.Name, b.Name) })
	ttl, err = c.Lasts()
	return c, ttl, err
}
