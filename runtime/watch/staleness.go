package watch

import (
	"fmt"
	"time"

	"muster/runtime/server"
)

// staleness is a cached result of [Mirror.Stale].
type staleness struct {
	checkedAt time.Time
	since     time.Time // when the mirror was last known to be up to date
	err       error     // why the mirror may be stale; nil if it is up to date
}

// stalenessCacheTTL is how long a result is reused. The cache matters because one service discovery
// lookup checks several mirrors, and each check takes the NATS connection's lock, which all traffic
// on the connection needs.
const stalenessCacheTTL = time.Millisecond

// Stale returns nil if the mirror counts as up to date (see checkStale), and otherwise the reason
// why it may be stale. since is when the mirror was last known to be up to date, or zero if the
// bucket was never read completely.
func (m *Mirror[T]) Stale(now time.Time) (since time.Time, err error) {
	if cached := m.cached.Load(); cached != nil && now.Sub(cached.checkedAt).Abs() < stalenessCacheTTL {
		return cached.since, cached.err
	}
	since, err = m.checkStale(now)
	m.cached.Store(&staleness{now, since, err})
	return since, err
}

// checkStale is Stale without the cache. The mirror is up to date if it has read the whole bucket
// on the current connection, has had a message or heartbeat within mirrorIdleTimeout, is at most
// mirrorMaxLag behind the stream leader, and the last poll of that leader succeeded.
func (m *Mirror[T]) checkStale(now time.Time) (since time.Time, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.state
	switch {
	case !m.link.NC.IsConnected():
		return s.confirmedAt, server.NotConnected()
	case s.reconnects != m.link.NC.Stats().Reconnects:
		return s.confirmedAt, fmt.Errorf("bucket %s has not been reread since the NATS connection was lost", m.bucket)
	case !s.synced && s.err != nil:
		return s.confirmedAt, s.err
	case !s.synced && !s.recreatedAt.IsZero():
		return s.confirmedAt, fmt.Errorf("bucket %s was recreated", m.bucket)
	case !s.synced:
		return s.confirmedAt, fmt.Errorf("bucket %s has not been read yet", m.bucket)
	case now.Sub(s.confirmedAt) > mirrorIdleTimeout:
		return s.confirmedAt, fmt.Errorf("no update or heartbeat from bucket %s", m.bucket)
	case s.lagging(now):
		return s.caughtUpAt, m.errLagging()
	}
	// A server that is partitioned from its cluster keeps sending heartbeats for its own outdated
	// copy, so heartbeats are not enough. The stream leader is also polled for its last sequence.
	if leader := m.leader.Told(); leader.Err != nil {
		return earlier(leader.Asked, s.confirmedAt), leader.Err // Asked is the time of the last successful poll
	}
	return s.confirmedAt, nil
}

func (m *Mirror[T]) errLagging() error {
	return fmt.Errorf("the in-memory copy of bucket %s lags behind the stream leader", m.bucket)
}

// Synced reports whether the mirror has read the whole bucket at least once.
func (m *Mirror[T]) Synced() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.state.confirmedAt.IsZero()
}
