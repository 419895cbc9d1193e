package trigger

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/lanes"
	"muster/runtime/kv"
	"muster/runtime/link"
	"muster/runtime/queue"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

const (
	maxDeliveries = 20     // a trigger is dead-lettered after this many failed deliveries
	maxConcurrent = 512    // concurrent triggers per function and replica; requests have their own limit
	pullers       = 2      // pull loops; each gets half of maxConcurrent, so that one has work while the other fetches
	maxAckPending = 20_000 // unacknowledged triggers across all replicas, including those awaiting a retry
)

// retryAfter holds the delay after each failed delivery. The last entry applies to all later
// failures.
var retryAfter = []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second}

// retryPad is added to each retry delay. An attempt may take less time to fail than the one before
// it, so without the pad two consecutive failures could appear closer together than retryAfter.
const retryPad = 50 * time.Millisecond

// Triggers consumes the triggers of one function on this replica. A trigger runs through the same
// handler as a normal request. A trigger that cannot succeed is dead-lettered: moved to the stream
// MUSTER_DEAD. The outcome determines what happens to the message:
//
//	success                                 ack, after the change is stored
//	retryable error, deliveries left        nak with a delay
//	any other error                         publish to MUSTER_DEAD, then term
//	no outcome, because the replica died    redelivered after [queue.AckWait]
//	too many deliveries without an outcome  dead-lettered by the next replica to receive it
//
// The consumer itself redelivers without limit, and the replicas enforce maxDeliveries. No
// component therefore has to listen for the server's max-deliveries advisories. A trigger with an
// expiry time has no limit on its deliveries; see expiry.go.
type Triggers struct {
	fn       *spec.Function
	ops      map[string]*spec.Op // by name; only ops that change state can be triggered
	serve    func(*spec.Op, *spec.Inbound, *Delivery)
	link     *link.Link
	log      *slog.Logger
	stream   *kv.Stream
	consumer *queue.Durable
	counts   *Counts

	inFlight sync.WaitGroup         // counts the deliveries in active
	mu       sync.Mutex             // guards active, unsent and turns
	active   map[*Delivery]struct{} // deliveries that are being handled or are in unsent
	unsent   unsentLetters          // dead letters that could not be published yet
	turns    turns
	attempts firstAttempts
	quit     chan struct{} // stops sendHeartbeats
}

// Counts holds the number of deliveries by outcome.
type Counts struct{ Applied, Retried, Dead atomic.Uint64 }

// Delivery is one delivery of a trigger. Its handler must call one of [Delivery.Succeed],
// [Delivery.Fail] and [Delivery.Postpone], exactly once.
type Delivery struct {
	*queue.Message
	triggers *Triggers
	puller   *queue.Puller // the delivery occupies one of this puller's slots
	expires  time.Time     // from the header Muster-Expires; zero if there is none

	// These fields are used only for a custom function; see turns.go.
	waiting     atomic.Pointer[request] // nil from its turn on
	turn        *sync.WaitGroup         // waits for its outcome
	isLookahead bool                    // it has given its slot back

	// The remaining fields are used only for dead-lettering.
	reason        *wire.Error // why the trigger failed
	due           time.Time   // earliest time to publish the dead letter; zero means immediately
	publishFailed bool        // publishing has failed at least once; guarded by triggers.mu
	sending       bool        // a retry of the publish is in progress; guarded by triggers.mu
}

// New returns the trigger consumer for fn. serve is called for each valid trigger, with the op and
// the request that the trigger contains, and must not block unless the function is a custom one.
func New(fn *spec.Function, a *kv.Account, log *slog.Logger, counts *Counts, serve func(*spec.Op, *spec.Inbound, *Delivery)) *Triggers {
	t := &Triggers{
		fn: fn, ops: map[string]*spec.Op{}, serve: serve, link: a.Link(), log: log, stream: a.Stream(spec.Triggers), counts: counts,
		active: map[*Delivery]struct{}{}, unsent: unsentLetters{byID: map[triggerID]*Delivery{}}, quit: make(chan struct{}),
		turns: turns{runners: map[string]*lanes.Runner[*Delivery]{}},
	}
	for i := range fn.Ops {
		if op := &fn.Ops[i]; op.Triggerable() {
			t.ops[op.Name] = op
		}
	}
	for i := range fn.PrivateOps {
		t.ops[fn.PrivateOps[i].Name] = &fn.PrivateOps[i]
	}
	t.consumer = queue.NewDurable(t.link, t.stream, wire.StreamTriggers, ConsumerConfig(fn.Name))
	t.consumer.PauseWhile(fn.Paused)
	go t.sendHeartbeats()
	return t
}

// ConsumerConfig returns the configuration of the consumer that delivers a function's triggers.
func ConsumerConfig(function string) jetstream.ConsumerConfig {
	return jetstream.ConsumerConfig{
		Durable:       wire.DurableTriggers(function),
		Description:   "hands out triggers; made and owned by muster",
		DeliverPolicy: jetstream.DeliverAllPolicy,
		FilterSubject: wire.TriggersOf(function),
		MaxAckPending: maxAckPending,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       queue.AckWait,
		MaxDeliver:    -1,
	}
}

// Poll requests an immediate poll of the JetStream consumer's state. It does not wait for the
// result.
func (t *Triggers) Poll() { t.consumer.Poll() }

// SetPaused pauses (true) or resumes (false) the fetching of triggers on this replica.
func (t *Triggers) SetPaused(paused bool) { t.consumer.SetPaused(paused) }

// Check returns the readiness check of the JetStream consumer.
func (t *Triggers) Check() spec.Check {
	problem := t.consumer.Problem()
	return spec.Check{Name: "triggers " + t.fn.Name, OK: problem == "", Detail: problem}
}

// Run fetches triggers until ctx is done. Handlers may still be running when it returns; see
// [Triggers.Wait]. If scanUnroutable is true, Run also dead-letters triggers that match no
// function. That scan covers the whole stream, so only one function in each process needs it.
func (t *Triggers) Run(ctx context.Context, scanUnroutable bool) {
	var all sync.WaitGroup
	if scanUnroutable {
		all.Go(func() { t.watchUnroutable(ctx) })
	}
	loops := pullers
	if t.fn.Custom {
		loops = 1 // two would reorder the sends of other functions
	}
	for range loops {
		var p *queue.Puller
		p = queue.NewPuller(t.link, t.consumer, maxConcurrent/loops, func(m *queue.Message) { t.handle(p, m) })
		all.Go(func() { p.Run(ctx) })
	}
	all.Go(func() { t.consumer.Run(ctx) }) // polls the consumer, and recreates it if it is missing
	all.Wait()
	t.requeueWaiting()
	t.requeueUnsent()
}

// Wait blocks until every fetched trigger is finished on this replica. Call it once, after Run
// returns.
func (t *Triggers) Wait() {
	t.inFlight.Wait()
	close(t.quit)
}

// sendHeartbeats periodically sends in-progress acks for long-running deliveries, which prevents
// their redelivery. It also retries unsent dead letters. It runs until Wait returns.
func (t *Triggers) sendHeartbeats() {
	tick := time.NewTicker(queue.HeartbeatInterval)
	defer tick.Stop()
	for {
		select {
		case <-t.quit:
			return
		case now := <-tick.C:
			t.mu.Lock()
			var longRunning []*Delivery
			for d := range t.active {
				if now.Sub(d.Sent) > queue.HeartbeatInterval/2 { // Sent is when the message was received
					longRunning = append(longRunning, d)
				}
			}
			t.mu.Unlock()
			for _, d := range longRunning {
				d.Heartbeat()
			}
			t.retryUnsent(retryBatchSize)
			t.attempts.forget(now)
		}
	}
}

// handle decodes a message and passes it to t.serve, or dead-letters it if it is invalid.
func (t *Triggers) handle(p *queue.Puller, m *queue.Message) {
	d := &Delivery{Message: m, triggers: t, puller: p}
	t.mu.Lock()
	// Ignore the message if it is in unsent: the trigger has already failed here, and was
	// redelivered because its in-progress acks were late. Also ignore it if it arrived so late that
	// the server may have redelivered it to another replica.
	awaitsDeadLetter := t.unsent.byID[d.id()] != nil
	if awaitsDeadLetter || !d.Owned() {
		t.mu.Unlock()
		p.Release()
		return
	}
	t.active[d] = struct{}{}
	t.mu.Unlock()
	t.inFlight.Add(1)
	subject, name := wire.TriggerRequest(t.fn.Name, m.Subject)
	op := t.ops[name]
	if op == nil && !t.fn.Custom {
		d.deadLetter(t.errNoOp())
		return
	}
	var in *spec.Inbound
	err := store.CatchPanic(func() (err error) { in, err = decodeRequest(subject, m.Header, m.Data); return err })
	if err != nil {
		d.deadLetter(wire.AsError(err))
		return
	}
	if e := d.checkLimits(op, in, time.Now()); e != nil {
		d.deadLetter(e)
		return
	}
	in.Arrived = m.Sent
	if d.Count > maxDeliveries && d.expires.IsZero() { // checked last, because a decoding error is the more useful reason
		// This replica does not know why the earlier deliveries failed. Delay the dead letter, so
		// that a replica that does know, and is still trying to publish its own, can publish first.
		d.deadLetterLater(wire.Errorf(wire.Internal, "delivered %d times, and no replica finished processing it", maxDeliveries))
		return
	}
	if op == nil {
		d.Postpone(in, t.errNoOp())
		return
	}
	if t.fn.Custom {
		t.enqueue(d, request{op, in})
		return
	}
	t.serve(op, in, d)
}

func (t *Triggers) errNoOp() *wire.Error {
	return wire.Invalid("subject", "%s has no op with that name that accepts triggers", t.fn.Name)
}

// Postpone is like [Delivery.Fail] for a trigger that this build of a custom function does not
// understand. The trigger is retried, because another build may run beside this one or replace it.
func (d *Delivery) Postpone(in *spec.Inbound, e *wire.Error) {
	if d.isLastAttempt(time.Now()) {
		d.deadLetter(e)
		return
	}
	if report := d.triggers.fn.Postponed; report != nil {
		report(in, e)
	}
	d.triggers.counts.Retried.Add(1)
	d.requeue()
}

// Succeed acknowledges the trigger. Call it only after the trigger's change is stored.
func (d *Delivery) Succeed() {
	d.Ack()
	d.triggers.counts.Applied.Add(1)
	d.finish()
}

// Fail requeues the trigger if e is retryable and deliveries are left. Otherwise it dead-letters
// the trigger.
func (d *Delivery) Fail(e *wire.Error) {
	if !e.Retryable() || d.isLastAttempt(time.Now()) {
		d.deadLetter(e)
		return
	}
	d.triggers.counts.Retried.Add(1)
	d.requeue()
}

// requeue returns the trigger to the queue for redelivery after the retry delay.
func (d *Delivery) requeue() {
	d.Nak(d.retryDelay())
	d.finish()
}

func (d *Delivery) retryDelay() time.Duration {
	return retryAfter[min(max(d.Count, 1), len(retryAfter))-1] + retryPad
}

// opName returns the name of the requested op for logging, or "" if the function has no such op.
func (d *Delivery) opName() string {
	_, name := wire.TriggerRequest(d.triggers.fn.Name, d.Subject)
	if d.triggers.ops[name] == nil {
		return ""
	}
	return name
}

// finish stops tracking d and frees its puller slot. A delivery in unsent has freed its slot
// already.
func (d *Delivery) finish() {
	d.triggers.mu.Lock()
	delete(d.triggers.active, d)
	holdsSlot := !d.triggers.unsent.remove(d)
	d.triggers.mu.Unlock()
	if holdsSlot {
		d.release()
	}
	d.triggers.inFlight.Done()
}
