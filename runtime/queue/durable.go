package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// Durable maintains the durable JetStream pull consumer that all replicas share. It periodically
// requests the consumer's info (a poll) and creates the consumer if it is missing; a Puller fetches
// the messages. Durable never reconfigures an existing consumer: if the settings differ from the
// desired ones, it logs the differences and returns them from [Durable.Problem].
type Durable struct {
	link     *link.Link
	source   Source // the cached state of the stream
	stream   string
	desired  jetstream.ConsumerConfig
	state    *link.Poller[durableState] // runs poll periodically and caches its result
	wake     []func()                   // wakes each Puller of this consumer
	paused   atomic.Bool                // this replica does not pull; see SetPaused
	mustWait func() bool                // may be nil; see PauseWhile
}

// durableState is the result of one poll of the consumer.
type durableState struct {
	problem     string    // why the consumer is unusable; "" if it is usable
	differences []string  // settings that differ from the desired config
	created     time.Time // the consumer's creation time; zero until the consumer is first seen
	connection  uint64    // the number of NATS connects and disconnects at the time of the poll
	polledAt    time.Time
}

// Intervals between polls of the consumer.
const (
	pollWhenHealthy  = 3 * time.Second
	pollWhenQuiet    = 15 * time.Second // for a hosted function with little work; a failed pull also causes a poll
	pollWhenUnusable = 500 * time.Millisecond
)

// notCheckedYet is the value of durableState.problem before the first poll.
const notCheckedYet = "not checked yet"

// NewDurable returns a Durable for the consumer config c on the named stream. source reports
// whether that stream is usable. NewDurable overrides c to use explicit acks and unlimited
// redeliveries. Call [Durable.Run] to run the Durable.
func NewDurable(l *link.Link, source Source, stream string, c jetstream.ConsumerConfig) *Durable {
	c.AckPolicy, c.AckWait, c.MaxDeliver = jetstream.AckExplicitPolicy, cmp.Or(c.AckWait, AckWait), -1
	return &Durable{link: l, source: source, stream: stream, desired: c, state: link.NewPoller(&durableState{problem: notCheckedYet})}
}

// Poll requests an immediate poll of the consumer.
func (q *Durable) Poll() { q.state.Poll() }

// SetPaused pauses (true) or resumes (false) pulling on this replica. Other replicas are not affected.
func (q *Durable) SetPaused(paused bool) {
	if q.paused.Swap(paused) != paused {
		for _, wake := range q.wake {
			wake()
		}
	}
}

// PauseWhile also pauses pulling while mustWait, which may be nil, returns true. Pullers ask it at least once a
// second. Call PauseWhile before [Durable.Run].
func (q *Durable) PauseWhile(mustWait func() bool) { q.mustWait = mustWait }

func (q *Durable) usable() bool {
	if q.mustWait != nil && q.mustWait() {
		return false
	}
	return q.state.Load().problem == "" && !q.paused.Load() && q.link.NC.IsConnected()
}

// Run polls the consumer, and recreates it if needed, until ctx is done.
func (q *Durable) Run(ctx context.Context) {
	q.state.Run(ctx, q.poll, func(old, current *durableState) time.Duration {
		if ctx.Err() != nil { // the poll was canceled, so its result is meaningless
			return 0
		}
		q.logChanges(old, current)
		// Wake the pullers only on a change. A puller whose pull is rejected requests a poll, so
		// waking it after every poll would make it repeat the pull in a loop.
		if current.problem != old.problem || !current.created.Equal(old.created) || current.connection != old.connection {
			for _, wake := range q.wake {
				wake()
			}
		}
		if current.problem != "" {
			return pollWhenUnusable
		}
		if q.link.Placement().Quiet {
			return pollWhenQuiet
		}
		return pollWhenHealthy
	})
}

func (q *Durable) logChanges(old, current *durableState) {
	log := q.link.Log.With("consumer", q.desired.Durable, "stream", q.stream)
	switch outdated, _ := errors.AsType[*wire.Error](q.source.Usable()); {
	case current.problem == old.problem:
	case current.problem == "":
		log.Info("consumer usable")
	case old.problem == notCheckedYet, q.link.LogIfOutdated(outdated):
		// No warning: errors are normal during startup, and LogIfOutdated is true only for a "NATS
		// server too old" error, which it logs itself.
		log.Debug("consumer unusable", "cause", current.problem)
	default:
		log.Warn("consumer unusable", "cause", current.problem)
	}
	if all := strings.Join(current.differences, "; "); all != "" && all != strings.Join(old.differences, "; ") {
		log.Warn("consumer settings differ from the desired ones; leaving them unchanged", "differences", all)
	}
}

// poll reads the consumer's state, and creates the consumer if it is missing.
func (q *Durable) poll(ctx context.Context, old *durableState) *durableState {
	ctx, cancel := context.WithTimeout(ctx, 4*q.link.Timeout())
	defer cancel()
	time.Sleep(time.Until(old.polledAt.Add(pollWhenUnusable / 10))) // rate limit: every rejected pull requests a poll
	current := &durableState{created: old.created, differences: old.differences, connection: q.link.Changes.Load(), polledAt: time.Now()}
	if err := q.source.Usable(); err != nil {
		current.problem = wire.AsError(err).Message
		return current
	}
	c, err := q.link.JS.Consumer(ctx, q.stream, q.desired.Durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) && q.link.Custom {
		current.problem = "consumer " + q.desired.Durable + " is missing: " + link.AwaitsRegistry
		return current
	}
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		if !old.created.IsZero() {
			q.link.Log.Warn("consumer was deleted; recreating it", "consumer", q.desired.Durable)
			q.link.AwaitRemoval() // a short sleep, for the server to remove the old consumer's files
		}
		c, err = q.link.JS.CreateConsumer(ctx, q.stream, q.desired)
		if errors.Is(err, jetstream.ErrConsumerExists) { // another replica created it concurrently
			c, err = q.link.JS.Consumer(ctx, q.stream, q.desired.Durable)
		}
	}
	switch {
	case err == nil:
	case errors.Is(err, jetstream.ErrNotPullConsumer):
		current.problem = "a push consumer with this name exists; delete it"
		return current
	default:
		current.problem = q.explain(ctx, err)
		if old.problem == "" && errors.Is(err, context.DeadlineExceeded) { // probably overload: keep pulling
			current.problem = ""
		}
		return current
	}
	current.created, current.differences = c.CachedInfo().Created, consumerDifferences(q.desired, c.CachedInfo().Config)
	return current
}

// explain returns the text for cause, a failure to read or create the consumer. A work queue stream
// rejects consumers with overlapping filters, so for a rejection (code 400) explain looks for such
// a consumer and names it instead.
func (q *Durable) explain(ctx context.Context, cause error) string {
	if api := server.APIError(cause); api == nil || api.Code != 400 {
		return cause.Error()
	}
	s, err := q.link.JS.Stream(ctx, q.stream)
	if err != nil {
		return cause.Error()
	}
	all := s.ListConsumers(ctx)
	for c := range all.Info() {
		filters := append(c.Config.FilterSubjects, c.Config.FilterSubject)
		for _, f := range filters {
			if c.Name != q.desired.Durable && (f == "" && len(filters) == 1 || f != "" && wire.Overlap(f, q.desired.FilterSubject)) {
				return fmt.Sprintf("consumer %s of %s has an overlapping filter subject; delete it", c.Name, q.stream)
			}
		}
	}
	return cause.Error()
}

// consumerDifferences describes each relevant setting in which actual differs from want.
func consumerDifferences(want, actual jetstream.ConsumerConfig) []string {
	var d []string
	compare := func(name string, want, actual any) {
		if want != actual {
			d = append(d, fmt.Sprintf("%s is %v, not %v", name, actual, want))
		}
	}
	compare("filter", want.FilterSubject, strings.Join(append(actual.FilterSubjects, actual.FilterSubject), " "))
	compare("deliver_policy", want.DeliverPolicy, actual.DeliverPolicy)
	compare("ack_policy", want.AckPolicy, actual.AckPolicy)
	compare("ack_wait", want.AckWait, actual.AckWait)
	compare("max_deliver", want.MaxDeliver, actual.MaxDeliver)
	compare("max_ack_pending", want.MaxAckPending, actual.MaxAckPending)
	compare("backoff", len(want.BackOff), len(actual.BackOff))
	compare("headers_only", want.HeadersOnly, actual.HeadersOnly)
	return d
}

// Problem describes why the consumer is unusable or misconfigured. It returns "" if neither is the
// case.
func (q *Durable) Problem() string {
	state := q.state.Load()
	if state.problem == "" && len(state.differences) > 0 {
		return "consumer " + q.desired.Durable + " has unexpected settings, which were left unchanged: " + strings.Join(state.differences, "; ")
	}
	return state.problem
}
