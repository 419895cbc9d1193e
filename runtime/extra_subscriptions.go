package runtime

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/ctxtime"
	"muster/internal/steer"
	"muster/runtime/holder"
	"muster/runtime/internal/reader"
	"muster/runtime/internal/syncx"
	"muster/runtime/pulse"
	"muster/wire"
)

// extraSubscriptions steers nearly all writes of a function to the preferred writer, so that
// replicas rarely conflict in compare-and-set writes to a key. NATS delivers each request to a
// random subscription of the queue group, so the preferred writer subscribes to each mutating op
// hundreds of times. Replicas exchange heartbeats, from which package holder elects the preferred
// writer and computes its number of extra subscriptions. subscriptionBudget may lower that number.
//
// All extra subscriptions feed one channel. One goroutine, dispatch, passes their messages to the
// normal request path.
type extraSubscriptions struct {
	service   *Service
	ops       map[string]*Op                  // ops that get extra subscriptions, by request subject
	subs      map[string][]*nats.Subscription // by request subject
	count     int                             // current number of extra subscriptions for each hot op; see countFor
	queue     chan *nats.Msg                  // requests and barrier markers
	barriers  sync.Map                        // barrier marker (*nats.Msg) → func() to call when it is dequeued
	overloads atomic.Int64                    // number of requests rejected because this replica was overloaded
	denied    chan struct{}                   // signaled when the NATS server denies permission for the heartbeat subject
	measured  chan struct{}                   // signaled when the budget has measured the server's limit
}

// Weights of ops. The preferred writer's subscriptions to an op are proportional to its weight. Ops
// that are not marked as hot (high rate) need fewer, because their requests rarely collide on a key.
const (
	hotWeight   = 10
	otherWeight = 1
)

func weightOf(op *Op) int {
	if op.Hot() {
		return hotWeight
	}
	return otherWeight
}

const (
	extraQueueSize   = 32 << 10
	adjustStep       = 25                   // subscriptions added or removed per op in one step
	adjustInterval   = 5 * time.Millisecond // pause between two steps
	deniedRetryDelay = 30 * time.Second     // pause after the server denies the heartbeat subject
)

func newExtraSubscriptions(s *Service) *extraSubscriptions {
	e := &extraSubscriptions{service: s, ops: map[string]*Op{}, subs: map[string][]*nats.Subscription{}, queue: make(chan *nats.Msg, extraQueueSize), denied: make(chan struct{}, 1), measured: make(chan struct{}, 1)}
	// A function with background workers needs no extra subscriptions: it gets few requests, and the
	// workers do most of its writes.
	if len(s.fn.Workers) > 0 {
		return e
	}
	// Hot reads of records that hot ops write go to the preferred writer too. It has the records
	// cached, and can validate all concurrent reads with one request to JetStream.
	hotWrites := slices.ContainsFunc(s.fn.Ops, func(op Op) bool { return op.Hot() && op.Changes })
	for i := range s.fn.Ops {
		if op := &s.fn.Ops[i]; op.Changes || op.Hot() && hotWrites {
			e.ops[wire.RequestSubjects(s.path, op.Name, len(op.IDs))] = op
			s.bus.budget.addWeight(weightOf(op))
		}
	}
	return e
}

// run takes part in the election until ctx is done. If the server denies permission for the
// heartbeat subject, run tries again after deniedRetryDelay. It drains all extra subscriptions
// before each such pause and before it returns.
func (e *extraSubscriptions) run(ctx context.Context) {
	l, subject := e.service.bus.link, wire.HeartbeatSubject(e.service.path)
	defer l.ExpectDenied(subject, func() { syncx.Signal(e.denied) })()
	warned := false
	for ctx.Err() == nil {
		heartbeats := make(chan *nats.Msg, 1024)
		sub, err := l.NC.ChanSubscribe(subject, heartbeats)
		if err != nil {
			return // the connection is closed
		}
		denied := e.participate(ctx, subject, heartbeats)
		e.setPreferred(true) // without an election, every replica does its share
		e.drainAll()
		e.awaitDispatched()
		reader.Drain(sub)
		if !denied {
			return
		}
		if !warned {
			e.service.log.Warn("replicas are not permitted to exchange heartbeats, so writes slow down as replicas are added; regenerate their NATS users with muster perms", "subject", subject)
			warned = true
		}
		ctxtime.Sleep(ctx, deniedRetryDelay)
	}
}

// participate exchanges heartbeats and applies the election's decisions. It returns false when ctx
// is done, and true when the server denies permission for the heartbeat subject.
func (e *extraSubscriptions) participate(ctx context.Context, subject string, heartbeats <-chan *nats.Msg) (denied bool) {
	l := e.service.bus.link
	now := func() time.Duration { return l.Pulse.Awake(time.Now()) } // a clock that stops while this process is stalled
	// election is an immutable value, whose methods return its next state. l.Changes counts
	// connects and disconnects.
	election, connection, overloads, preferred := holder.New(nuid.Next(), now()), l.Changes.Load(), e.overloads.Load(), false
	publish := func(s holder.Heartbeat) {
		if data, err := json.Marshal(s); err == nil {
			_ = l.NC.Publish(subject, data) // heartbeats are periodic, so a loss is harmless
		}
	}
	receive := func(m *nats.Msg) {
		var s holder.Heartbeat
		// Ignore messages that a JetStream consumer delivers here, which have another subject.
		if m.Subject == subject && json.Unmarshal(m.Data, &s) == nil {
			election = election.Receive(s, now())
		}
	}
	defer func() { publish(election.FinalHeartbeat()) }() // announce that this replica is leaving
	disconnected := l.NC.StatusChanged(nats.RECONNECTING)
	defer l.NC.RemoveStatusListener(disconnected)
	wait := time.NewTimer(0)
	defer wait.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-e.denied:
			return true
		case m := <-heartbeats:
			receive(m)
		case <-disconnected:
		case <-e.measured:
		case <-wait.C:
		}
		for len(heartbeats) > 0 { // read the backlog first, or a live peer would appear silent
			receive(<-heartbeats)
		}
		if !l.NC.IsConnected() {
			e.dropAll()
			wait.Reset(100 * time.Millisecond)
			continue
		}
		if current := l.Changes.Load(); current != connection { // reconnected
			election, connection = election.Reconnected(now()), current // forgets all other replicas
		}
		if n := e.overloads.Load(); n != overloads {
			election, overloads = election.Busy(now()), n // an overloaded preferred writer sheds its extra subscriptions
		}
		election = election.Placed(l.Placement())
		var decision holder.Actions
		election, decision = election.Tick(now()) // runs the election
		if decision.Say != nil {                  // a heartbeat is due
			publish(*decision.Say)
			if decision.Say.Holds != preferred {
				preferred = decision.Say.Holds
				e.service.log.Info("preferred writer changed", "most_come_here", preferred)
			}
		}
		desired := decision.Shares
		if l.Placement().Light {
			desired = 0
		}
		if desired > 0 && len(e.ops) > 0 {
			desired = min(desired, e.service.bus.budget.limit(func() { syncx.Signal(e.measured) }))
		}
		if !e.adjust(desired) {
			decision.Wait = adjustInterval
		}
		// While another replica takes nearly all writes, pause fetching triggers, because their writes
		// would conflict with that replica's.
		e.setPreferred(decision.Helps)
		wait.Reset(pulse.Align(decision.Wait)) // aligned with other timers, to save wake-ups
	}
}

// setPreferred resumes (true) or pauses (false) this replica's triggers and background writes.
func (e *extraSubscriptions) setPreferred(preferred bool) {
	e.service.triggers.SetPaused(!preferred)
	for _, jobs := range e.service.queues[1:] { // a replica that defers to another node will soon stop
		jobs.SetPaused(e.service.bus.link.Placement().Defers)
	}
	if notify := e.service.fn.Preferred; notify != nil {
		notify(preferred)
	}
}

// adjust moves e.count towards n by at most adjustStep, and subscribes or drains to match. It
// returns true if e.count has reached n or the connection is closed. Subscribing all at once would
// delay the server's processing of this replica's heartbeats and writes for so long that another
// replica would take over, with even more subscriptions.
func (e *extraSubscriptions) adjust(n int) (reached bool) {
	if e.count == n {
		return true
	}
	// A replica whose server is frozen hears no heartbeats, and elects itself. Its subscriptions would
	// wait in the socket and, after the thaw, attract requests to a connection that it has abandoned.
	// They can also outlive the connection; see TestAssumeQueueInterestCanOutliveItsConnection.
	if nc := e.service.bus.link.NC; n > e.count && nc.FlushTimeout(reader.DrainTimeout) != nil {
		return nc.IsClosed()
	}
	e.count = min(max(n, e.count-adjustStep), e.count+adjustStep)
	var removed []*nats.Subscription
	for subject, subs := range e.subs {
		// Remove at least one subscription even when growing. That evicts these subjects from the
		// server's match cache, whose entries the server would otherwise copy for each new
		// subscription.
		keep := max(min(e.countFor(subject), len(subs)-1), 0)
		removed = append(removed, subs[keep:]...)
		e.subs[subject] = slices.Delete(subs, keep, len(subs))
	}
	reader.Drain(removed...)
	e.service.bus.budget.addHeld(-len(removed))
	for subject := range e.ops {
		for len(e.subs[subject]) < e.countFor(subject) {
			sub, err := e.service.bus.link.NC.ChanQueueSubscribe(subject, wire.QueueGroup(e.service.fn.Name), e.queue)
			if err != nil {
				return true // the connection is closed
			}
			e.subs[subject] = append(e.subs[subject], sub)
			e.service.bus.budget.addHeld(1)
		}
	}
	return e.count == n
}

// countFor returns the number of extra subscriptions for an op's subject.
func (e *extraSubscriptions) countFor(subject string) int {
	return e.count * weightOf(e.ops[subject]) / hotWeight
}

// drainAll drains all extra subscriptions step by step. If that takes longer than twice
// reader.DrainTimeout, it drains the remainder in one step.
func (e *extraSubscriptions) drainAll() {
	for end := time.Now().Add(2 * reader.DrainTimeout); !e.adjust(0); {
		if !e.service.bus.link.NC.IsConnected() {
			e.dropAll()
		} else if time.Now().After(end) {
			e.count = 1 // the next step then reaches 0
		}
	}
}

// dropAll removes all extra subscriptions without waiting. It is called while disconnected. If
// they were kept, the client would resend them all at once on reconnect, the busy server might then
// not answer the client's pings in time, and the client would reconnect in an endless loop.
//
// The client can reconnect at any point of the loop, and resend the remaining subscriptions. The server
// then uses them until it has read that they ended, which can take seconds. They are therefore drained.
func (e *extraSubscriptions) dropAll() {
	for _, subs := range e.subs {
		for _, s := range subs {
			_ = s.Drain() // fails only if the connection is closed
		}
		e.service.bus.budget.addHeld(-len(subs))
	}
	clear(e.subs)
	e.count = 0
}

// dispatch passes queued requests to the service until the connection closes.
func (e *extraSubscriptions) dispatch() {
	routed := steer.Subject(e.service.bus.id, "")
	for {
		select {
		case <-e.service.bus.link.Closing.Done():
			return
		case m := <-e.queue:
			if m.Sub == nil { // a barrier marker
				if callback, ok := e.barriers.LoadAndDelete(m); ok {
					callback.(func())()
				}
				continue
			}
			op := e.ops[strings.TrimPrefix(m.Sub.Subject, routed)]
			e.service.receive(e.service.bus.link, op, e.service.metrics[op.Name], strings.TrimPrefix(m.Subject, routed), m.Reply, m.Data, m.Header)
		}
	}
}

// awaitDispatched waits until all messages that are currently queued are dispatched, or the connection closes.
func (e *extraSubscriptions) awaitDispatched() {
	dispatched := make(chan struct{})
	e.barrier(func() { close(dispatched) })
	select {
	case <-dispatched:
	case <-e.service.bus.link.Closing.Done():
	}
}

// barrier arranges for f to be called once all messages that are currently queued are dispatched.
func (e *extraSubscriptions) barrier(f func()) {
	m := &nats.Msg{}
	e.barriers.Store(m, f)
	select {
	case e.queue <- m:
	case <-e.service.bus.link.Closing.Done():
	}
}
