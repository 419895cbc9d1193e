package runtime

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"muster/internal/release"
	"muster/wire"
)

// Older replicas refuse or drop the fields that requests and records have gained since. A request
// can go to any replica, so newer ones poll for older ones and warn the operator.
const (
	olderEvery = 5 * time.Second
	olderWait  = 500 * time.Millisecond // for the answers
)

// olderReplicas counts replicas by the name of their release.
type olderReplicas map[string]int

// watchOlder counts the function's replicas of older releases until ctx ends.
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
	var before olderReplicas
	for round := 0; !refused.Load(); round++ {
		if now, ok := s.countOlder(ctx, answers, inbox+strconv.Itoa(round)); ok {
			s.older.Store(&now)
			s.logOlder(before, now)
			before = now
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(olderEvery):
		}
	}
}

// logOlder logs when an older release appears, and when the last one is gone.
func (s *Service) logOlder(before, now olderReplicas) {
	for name, n := range now {
		if before[name] == 0 {
			s.log.Warn("a replica of "+name+" is serving; use no new features until it is upgraded", "replicas", n) //nolint:sloglint // one fixed text for each release
		}
	}
	if len(before) > 0 && len(now) == 0 {
		s.log.Info("no older replica is left")
	}
}

// countOlder asks all replicas; false when not even this one has answered.
func (s *Service) countOlder(ctx context.Context, answers <-chan *nats.Msg, inbox string) (n olderReplicas, ok bool) {
	if s.bus.link.NC.PublishRequest(wire.Ping(s.fn.Name), inbox, nil) != nil {
		return nil, false
	}
	n = olderReplicas{}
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
		if ok = true; json.Unmarshal(m.Data, &replica) == nil && release.Older(replica.Metadata) != "" {
			n[release.Older(replica.Metadata)]++
		}
	}
}

// olderOf is a line of /readyz while a function has such replicas. It stands against nothing.
func (b *Bus) olderOf(function string) []Check {
	s := b.service(function)
	if s == nil {
		return nil
	}
	older := s.older.Load()
	if older == nil || len(*older) == 0 {
		return nil
	}
	return []Check{{Name: "replicas " + function, OK: true, Detail: release.Warning(*older)}}
}
