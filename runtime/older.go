package runtime

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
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
	// One for all rounds: each subscription that comes or goes has the server look up anew who listens to every subject.
	inbox := s.bus.link.NC.NewInbox() + "."
	answers := make(chan *nats.Msg, 1024)
	sub, err := s.bus.link.NC.ChanSubscribe(inbox+"*", answers)
	if err != nil {
		return // the connection is closed
	}
	defer sub.Unsubscribe() //nolint:errcheck // likewise
	for round := 0; !refused.Load(); round++ {
		if n, ok := s.countOlder(ctx, answers, inbox+strconv.Itoa(round)); ok {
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
func (s *Service) countOlder(ctx context.Context, answers <-chan *nats.Msg, inbox string) (n int64, ok bool) {
	if s.bus.link.NC.PublishRequest(wire.Ping(s.fn.Name), inbox, nil) != nil {
		return 0, false
	}
	wait, cancel := context.WithTimeout(ctx, olderWait)
	defer cancel()
	for {
		var m *nats.Msg
		select {
		case m = <-answers:
		case <-wait.Done():
			return n, ok && ctx.Err() == nil
		}
		if m.Subject != inbox || len(m.Data) == 0 { // of an earlier round, or the server says that nobody listens
			continue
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
