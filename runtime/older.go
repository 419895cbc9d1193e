package runtime

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go/micro"

	"muster/wire"
)

// A replica of the first release refuses the members that requests have got since, and stores nobody's name. Requests go to any
// replica, so newer ones look out for it and tell the operator.
const (
	olderEvery = 5 * time.Second
	olderWait  = 500 * time.Millisecond // for the answers
)

// metaRelease is in the metadata of every service but those of the first release.
const metaRelease = "release"

// watchOlder counts the function's replicas of the first release, until ctx ends.
func (s *Service) watchOlder(ctx context.Context) {
	var refused atomic.Bool
	defer s.bus.link.Tries(wire.Ping(s.fn.Name), func() { refused.Store(true) })()
	for !refused.Load() {
		if n, ok := s.countOlder(ctx); ok {
			switch before := s.older.Swap(n); {
			case n > 0 && before == 0:
				s.log.Warn("a replica of the first release (81a68dc) is serving; use no new ability until it is upgraded", "replicas", n)
			case n == 0 && before > 0:
				s.log.Info("no replica of the first release is left")
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(olderEvery):
		}
	}
}

// countOlder asks all replicas; false when not even this one has answered.
func (s *Service) countOlder(ctx context.Context) (n int64, ok bool) {
	nc := s.bus.link.NC
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return 0, false
	}
	defer sub.Unsubscribe() //nolint:errcheck // it fails when the connection is closed
	if nc.PublishRequest(wire.Ping(s.fn.Name), sub.Subject, nil) != nil {
		return 0, false
	}
	wait, cancel := context.WithTimeout(ctx, olderWait)
	defer cancel()
	for {
		m, err := sub.NextMsgWithContext(wait)
		if err != nil {
			return n, ok && ctx.Err() == nil
		}
		var replica micro.Ping
		if ok = true; json.Unmarshal(m.Data, &replica) == nil && replica.Metadata[metaRelease] == "" {
			n++
		}
	}
}

// olderOf is a line of /readyz while a function has such replicas. It stands against nothing.
func (b *Bus) olderOf(function string) []Check {
	s := b.service(function)
	if s == nil || s.older.Load() == 0 {
		return nil
	}
	return []Check{{Name: "replicas " + function, OK: true, Detail: fmt.Sprintf(
		"%d of the first release (81a68dc): use no new ability until all older replicas are upgraded", s.older.Load())}}
}
