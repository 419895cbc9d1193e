package runtime

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"

	"muster/internal/ctxtime"
	"muster/internal/release"
	"muster/runtime/server"
	"muster/wire"
)

// During a rolling upgrade, the replicas of a function run different releases. Older replicas reject
// or drop the fields that newer releases added to requests and stored records. A request can go to
// any replica, so each newer replica periodically pings all replicas, and warns about older ones in
// its log and in /readyz.
const (
	olderPollInterval = 5 * time.Second
	olderPollWait     = 500 * time.Millisecond // how long each poll collects replies
)

// Level returns what this process knows of the cluster's level or, if it serves a custom function, of that
// function's. Code that writes a new stored format checks it first.
func (b *Bus) Level() *release.Gate { return &b.level }

// olderReplicas counts replicas by the name of their release.
type olderReplicas map[string]int

// watchOlder periodically counts the function's replicas that run an older release. It returns when
// ctx is done or when the server denies permission to ping the replicas.
func (s *Service) watchOlder(ctx context.Context) {
	var denied atomic.Bool
	// Set denied if the server denies permission for the ping subject.
	defer s.bus.link.ExpectDenied(wire.Ping(s.fn.Name), func() { denied.Store(true) })()
	// All polls share one subscription, because each subscribe or unsubscribe invalidates the
	// server's cache of subject matches.
	inbox := s.bus.link.NC.NewInbox() + "."
	replies := make(chan *nats.Msg, 1024)
	sub, err := s.bus.link.NC.ChanSubscribe(inbox+"*", replies)
	if err != nil {
		return // the connection is closed
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	var previous olderReplicas
	for poll := 0; !denied.Load(); poll++ {
		if current, ok := s.countOlder(ctx, replies, inbox+strconv.Itoa(poll)); ok {
			s.older.Store(&current)
			s.logOlder(previous, current)
			previous = current
		}
		if !ctxtime.Sleep(ctx, olderPollInterval) {
			return
		}
	}
}

// logOlder logs a warning for each release that is in current but not in previous, and logs once
// when no older replica is left.
func (s *Service) logOlder(previous, current olderReplicas) {
	for name, n := range current {
		if previous[name] == 0 {
			s.log.Warn("a replica of "+name+" is serving; use no new features until it is upgraded", "replicas", n) //nolint:sloglint // one fixed text for each release
		}
	}
	if len(previous) > 0 && len(current) == 0 {
		s.log.Info("no older replica is left")
	}
}

// countOlder pings the function's micro service and counts the replies from older releases. ok is
// false if no replica replied, not even this one.
func (s *Service) countOlder(ctx context.Context, replies <-chan *nats.Msg, inbox string) (n olderReplicas, ok bool) {
	n = olderReplicas{}
	replicas, err := s.bus.ping(ctx, s.fn.Name, replies, inbox)
	for _, metadata := range replicas {
		if name := release.Older(metadata); name != "" {
			n[name]++
		}
	}
	return n, err == nil && len(replicas) > 0
}

// Replicas returns the service metadata of each replica of a function that answers within half a
// second. It returns none if the NATS user may not ping them.
func (b *Bus) Replicas(ctx context.Context, function string) ([]map[string]string, error) {
	defer b.link.ExpectDenied(wire.Ping(function), func() {})()
	inbox, replies := b.link.NC.NewInbox(), make(chan *nats.Msg, 1024)
	sub, err := b.link.NC.ChanSubscribe(inbox, replies)
	if err != nil {
		return nil, server.NotConnected().Because(err)
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	return b.ping(ctx, function, replies, inbox)
}

func (b *Bus) ping(ctx context.Context, function string, replies <-chan *nats.Msg, inbox string) (metadata []map[string]string, err error) {
	if err := b.link.NC.PublishRequest(wire.Ping(function), inbox, nil); err != nil {
		return nil, server.NotConnected().Because(err)
	}
	wait, cancel := context.WithTimeout(ctx, olderPollWait)
	defer cancel()
	for {
		select {
		case m := <-replies:
			// Skip the replies to earlier polls, and "no responders".
			if replica := (micro.Ping{}); m.Subject == inbox && json.Unmarshal(m.Data, &replica) == nil {
				metadata = append(metadata, replica.Metadata)
			}
		case <-wait.Done():
			return metadata, ctx.Err()
		}
	}
}

// checkOlder returns an informational /readyz entry if the function has older replicas. The entry
// is always OK, so it does not affect readiness.
func (b *Bus) checkOlder(function string) []Check {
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
