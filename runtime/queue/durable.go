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

// Durable is the consumer that hands out a stream's messages to all replicas. Its settings are those that it was
// made with: a replica that would have others says so and changes nothing. One that was deleted is made again.
type Durable struct {
	link   *link.Link
	source Source
	stream string
	want   jetstream.ConsumerConfig
	state  *link.Tended[durableState]
	wake   []func() // those who pull
	rests  atomic.Bool
}

type durableState struct {
	problem string // why it hands nothing out; "" when it does
	differs []string
	made    time.Time // zero while none was seen
	link    uint64    // that it was looked at on
	looked  time.Time
}

const (
	durableCalm    = 3 * time.Second
	durableTrouble = 500 * time.Millisecond
)

const notSeenYet = "not seen yet"

// NewDurable makes one of how it is to be. It must acknowledge each message, and gives none up.
func NewDurable(l *link.Link, source Source, stream string, c jetstream.ConsumerConfig) *Durable {
	c.AckPolicy, c.AckWait, c.MaxDeliver = jetstream.AckExplicitPolicy, cmp.Or(c.AckWait, AckWait), -1
	return &Durable{link: l, source: source, stream: stream, want: c, state: link.NewTended(&durableState{problem: notSeenYet})}
}

// Look has it looked at now.
func (q *Durable) Look() { q.state.Look() }

// Rest leaves what it hands out to other replicas, or no longer.
func (q *Durable) Rest(rest bool) {
	if q.rests.Swap(rest) != rest {
		for _, wake := range q.wake {
			wake()
		}
	}
}

func (q *Durable) usable() bool {
	return q.state.Load().problem == "" && !q.rests.Load() && q.link.NC.IsConnected()
}

// Tend keeps the consumer there, until ctx ends.
func (q *Durable) Tend(ctx context.Context) {
	q.state.Tend(ctx, q.inspect, func(old, now *durableState) time.Duration {
		if ctx.Err() != nil { // the look was cut short, which says nothing
			return 0
		}
		q.report(old, now)
		if now.problem != old.problem || !now.made.Equal(old.made) || now.link != old.link { // else who was refused would be again
			for _, wake := range q.wake {
				wake()
			}
		}
		if now.problem != "" {
			return durableTrouble
		}
		return durableCalm
	})
}

func (q *Durable) report(old, now *durableState) {
	log := q.link.Log.With("consumer", q.want.Durable, "stream", q.stream)
	switch outdated, _ := errors.AsType[*wire.Error](q.source.Usable()); {
	case now.problem == old.problem:
	case now.problem == "":
		log.Info("consumer usable")
	case old.problem == notSeenYet, q.link.TellsOutdated(outdated): // the process has just begun, and perhaps the server too
		log.Debug("consumer unusable", "cause", now.problem)
	default:
		log.Warn("consumer unusable", "cause", now.problem)
	}
	if all := strings.Join(now.differs, "; "); all != "" && all != strings.Join(old.differs, "; ") {
		log.Warn("consumer has other settings than ours; left as it is", "differences", all)
	}
}

func (q *Durable) inspect(ctx context.Context, old *durableState) *durableState {
	ctx, cancel := context.WithTimeout(ctx, 4*q.link.Timeout())
	defer cancel()
	time.Sleep(time.Until(old.looked.Add(durableTrouble / 10))) // who pulls may ask for a look as often as it is refused
	now := &durableState{made: old.made, differs: old.differs, link: q.link.Changes.Load(), looked: time.Now()}
	if err := q.source.Usable(); err != nil {
		now.problem = wire.AsError(err).Message
		return now
	}
	c, err := q.link.JS.Consumer(ctx, q.stream, q.want.Durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		if !old.made.IsZero() {
			q.link.Log.Warn("consumer is gone; making it again", "consumer", q.want.Durable)
			q.link.AwaitRemoval()
		}
		c, err = q.link.JS.CreateConsumer(ctx, q.stream, q.want)
		if errors.Is(err, jetstream.ErrConsumerExists) { // made by another replica at the same time
			c, err = q.link.JS.Consumer(ctx, q.stream, q.want.Durable)
		}
	}
	switch {
	case err == nil:
	case errors.Is(err, jetstream.ErrNotPullConsumer):
		now.problem = "somebody made it a push consumer; delete it"
		return now
	default:
		now.problem = q.explain(ctx, err)
		if old.problem == "" && errors.Is(err, context.DeadlineExceeded) { // busy, perhaps
			now.problem = ""
		}
		return now
	}
	now.made, now.differs = c.CachedInfo().Created, consumerDifferences(q.want, c.CachedInfo().Config)
	return now
}

// explain says why the consumer cannot be made, with the name of another one that stands in the way.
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
			if c.Name != q.want.Durable && (f == "" && len(filters) == 1 || f != "" && wire.Overlap(f, q.want.FilterSubject)) {
				return fmt.Sprintf("consumer %s of %s takes the same triggers; delete it", c.Name, q.stream)
			}
		}
	}
	return cause.Error()
}

// consumerDifferences tells where a durable is not as the product would have made it.
func consumerDifferences(want, have jetstream.ConsumerConfig) []string {
	var d []string
	say := func(name string, want, have any) {
		if want != have {
			d = append(d, fmt.Sprintf("%s is %v, not %v", name, have, want))
		}
	}
	say("filter", want.FilterSubject, strings.Join(append(have.FilterSubjects, have.FilterSubject), " "))
	say("deliver_policy", want.DeliverPolicy, have.DeliverPolicy)
	say("ack_policy", want.AckPolicy, have.AckPolicy)
	say("ack_wait", want.AckWait, have.AckWait)
	say("max_deliver", want.MaxDeliver, have.MaxDeliver)
	say("max_ack_pending", want.MaxAckPending, have.MaxAckPending)
	say("backoff", len(want.BackOff), len(have.BackOff))
	say("headers_only", want.HeadersOnly, have.HeadersOnly)
	return d
}

// Problem is why it hands nothing out, or not as it should; "" when it does.
func (q *Durable) Problem() string {
	state := q.state.Load()
	if state.problem == "" && len(state.differs) > 0 {
		return "the durable " + q.want.Durable + " has other settings, left as they are: " + strings.Join(state.differs, "; ")
	}
	return state.problem
}
