package runtime

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/link"
)

// subscriptionBudget keeps the extra subscriptions of a replica (see extraSubscriptions) within the
// server's max_subscriptions. At that limit the server would also refuse the subscriptions that the
// replica needs, and it reports a refusal late and without naming the subscription. The server does
// not announce its limit either, so the budget measures it on a temporary second connection.
type subscriptionBudget struct {
	link *link.Link
	dial func(...nats.Option) (*nats.Conn, error)
	name string // of the temporary connection

	isHosted bool // see [Options.Hosted]

	mu         sync.Mutex
	weight     int       // sum of the weights of all ops that get extra subscriptions
	held       int       // extra subscriptions of all functions
	connection uint64    // the value of link.Changes for which spare was measured
	spare      int       // extra subscriptions that all functions together may hold
	measuring  bool      // a measurement is running
	retryAt    time.Time // when to measure again after a failure; zero if the last measurement succeeded
}

const (
	// maxExtraSubscriptions limits the extra subscriptions of a replica, however many ops it serves.
	maxExtraSubscriptions = 8000
	// hostedSubscriptions is that limit for a replica that shares its node with many others.
	hostedSubscriptions = 600
	// reservedSubscriptions are left free for the watches and scans that a replica starts later.
	reservedSubscriptions = 400
	measureRetryDelay     = 10 * time.Second
)

// addWeight registers an op that will get extra subscriptions in proportion to weight.
func (b *subscriptionBudget) addWeight(weight int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.weight += weight
}

// addHeld records that n extra subscriptions were added, or removed if n is negative.
func (b *subscriptionBudget) addHeld(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += n
}

// limit returns the most extra subscriptions that an op with hotWeight may have. It returns 0 until
// the limit of the current connection is known, and starts the measurement. measured is called when
// that has ended.
func (b *subscriptionBudget) limit(measured func()) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isHosted {
		return hostedSubscriptions * hotWeight / max(b.weight, 1)
	}
	connection := b.link.Changes.Load()
	if b.connection != connection {
		if !b.measuring && time.Now().After(b.retryAt) {
			b.measuring = b.link.StartFeed(func(ctx context.Context) { b.measure(ctx, connection); measured() })
		}
		return 0
	}
	// The measurement may have reached another server, with a higher limit.
	if b.spare > 0 && errors.Is(b.link.NC.LastError(), nats.ErrMaxSubscriptionsExceeded) {
		b.spare = 0
		b.link.Log.Warn("the NATS server refused a subscription, so this replica drops its extra subscriptions; use the same max_subscriptions on all servers")
	}
	return b.spare * hotWeight / max(b.weight, 1)
}

// measure sets b.spare for the given connection.
func (b *subscriptionBudget) measure(ctx context.Context, connection uint64) {
	// The second reserve covers the subscriptions that the replica adds during the measurement.
	allowed, err := b.countAllowed(ctx, b.link.NC.NumSubscriptions()+2*reservedSubscriptions+maxExtraSubscriptions)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.measuring = false
	if err != nil {
		firstFailure := b.retryAt.IsZero()
		if b.retryAt = time.Now().Add(measureRetryDelay); firstFailure && ctx.Err() == nil {
			b.link.Log.Warn("cannot measure the NATS server's max_subscriptions, so writes are spread over all replicas for now", "cause", err)
		}
		return
	}
	// The extra subscriptions of the last connection have drained by now.
	needed := b.link.NC.NumSubscriptions() - b.held + reservedSubscriptions
	b.connection, b.spare, b.retryAt = connection, min(max(allowed-needed, 0), maxExtraSubscriptions), time.Time{}
	if b.spare < maxExtraSubscriptions {
		b.link.Log.Info("max_subscriptions limits the preferred writer", "extra_subscriptions", b.spare)
	}
}

// countAllowed returns how many subscriptions the server allows on one connection, up to most. The
// result may be a tenth too low. The server logs every refusal, so the steps are kept small.
func (b *subscriptionBudget) countAllowed(ctx context.Context, most int) (allowed int, err error) {
	nc, err := b.dial(nats.Name(b.name), nats.NoReconnect(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		return 0, fmt.Errorf("open a second connection: %w", err)
	}
	defer nc.Close()
	ctx, cancel := context.WithTimeout(ctx, measureRetryDelay)
	defer cancel()
	subject, unused := nc.NewInbox(), make(chan *nats.Msg)
	for allowed < most {
		step := min(max(allowed/10, 25), most-allowed)
		for range step {
			if _, err := nc.ChanSubscribe(subject, unused); err != nil {
				return 0, err
			}
		}
		if err := nc.FlushWithContext(ctx); err != nil {
			return 0, err
		}
		if err := nc.LastError(); errors.Is(err, nats.ErrMaxSubscriptionsExceeded) {
			break
		} else if err != nil {
			return 0, err
		}
		allowed += step
	}
	return allowed, nil
}
