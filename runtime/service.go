package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/health"
	"muster/internal/lanes"
	"muster/internal/release"
	"muster/runtime/link"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// Admission limits for one function on one replica. A request beyond maxInFlight or maxInFlightBytes
// gets a Busy error, long before the NATS client would drop messages. pendingMessages and
// pendingBytes limit the client's buffer for each subscription, which is normally almost empty.
const (
	maxInFlight      = 4096
	maxInFlightBytes = 64 << 20
	pendingMessages  = 64 << 10
	pendingBytes     = 256 << 20
)

// Service is a running function: a NATS micro service with one endpoint for each op, plus the
// function's background goroutines. It serves both requests and triggers.
type Service struct {
	fn       Function // includes the generated "schema" op
	declared Function // as passed to Serve, without the "schema" op
	path     string   // the part of the request subjects that names the function
	bus      *Bus     // the process's NATS connection and buckets, shared by its services
	log      *slog.Logger
	micro    micro.Service
	link     *link.Link // the connection of micro; everything else uses the first one of bus
	metrics  map[string]*opMetrics
	triggers *trigger.Triggers   // nil if the function accepts no triggers
	queues   []*trigger.Triggers // triggers, followed by the consumer of the function's jobs if it has any
	// extraSubs are additional subscriptions to the function's queue group. The preferred writer holds
	// them, so that NATS delivers most writes to it. The field is nil if triggers is nil.
	extraSubs *extraSubscriptions
	older     atomic.Pointer[olderReplicas] // latest count of replicas that run an older release

	stopSteering func() // nil unless the replica has a router
	steering     sync.WaitGroup

	unsubscribed     chan struct{} // see [Service.Unsubscribed]
	markUnsubscribed func()

	handlers      sync.WaitGroup   // running request handlers
	workers       sync.WaitGroup   // background goroutines
	notedAt       atomic.Int64     // see [lanes.NoteRequest]; in Unix nanoseconds
	inFlight      atomic.Int64     // admitted requests
	inFlightBytes atomic.Int64     // total body size of the admitted requests
	deadlines     *deadlineTracker // times out the requests in flight
}

// Serve starts fn as a micro service. If the bus is connected, Serve returns once the server has
// the subscriptions. Otherwise it returns without waiting, and the subscriptions are sent on
// connect.
func (b *Bus) Serve(ctx context.Context, fn Function, reg prometheus.Registerer) (*Service, error) {
	for _, use := range fn.Buckets {
		if err := b.account.Use(ctx, use); err != nil {
			return nil, err
		}
	}
	for _, spec := range fn.Streams() {
		b.Stream(spec) // starts a background poll of the stream's state, and creates the stream if it is missing
	}
	declared := fn
	fn = spec.WithSchema(fn)
	l, err := b.linkFor(&fn)
	if err != nil {
		return nil, err
	}
	s := &Service{fn: fn, link: l, declared: declared, path: fn.Path(), bus: b, log: b.link.Log.With("function", fn.Name), metrics: newMetrics(reg, fn), deadlines: newDeadlineTracker(), unsubscribed: make(chan struct{})}
	s.markUnsubscribed = sync.OnceFunc(func() { close(s.unsubscribed) })
	for _, task := range fn.Tasks {
		s.workers.Go(func() { task(b.link.Feeding) }) // Stop cancels the Feeding context
	}
	b.awaitReady(ctx, fn)
	if err := b.level.Outdated(); err != nil {
		return nil, err
	}
	// Ops with side effects need the stall detector, so that they can reject requests that expired
	// while this process or its server was paused.
	if slices.ContainsFunc(fn.Ops, func(o Op) bool { return fn.Acts(&o) }) {
		for _, l := range b.links() {
			l.Pulse.Start(l.Closing, l.NC, l.Log, &l.Work)
		}
	}
	if fn.Triggerable() && !fn.Custom { // false if fn is read-only or runs on a hive or sled
		var err error
		// Once per process, export NATS metrics and serve requests for this replica's health
		// report.
		b.reportsOnce.Do(func() { err = errors.Join(reg.Register(natsCollector{b}), b.serveReports()) })
		if err != nil {
			return nil, err
		}
	}
	version := fn.Version
	if b.build != "" {
		version += "+" + b.build
	}
	version = cmp.Or(b.version, version) // a configured version overrides the function's
	stats := &microStats{metrics: s.metrics, counters: map[string]*micro.EndpointStats{}}
	metadata := map[string]string{"function": fn.Name, release.Key: strconv.Itoa(release.Current), health.ReplicaKey: b.id}
	maps.Copy(metadata, fn.Metadata)
	svc, err := micro.AddService(l.NC, micro.Config{
		Name: wire.Service(fn.Name), Version: version, Description: fn.Description,
		QueueGroup:   wire.QueueGroup(fn.Name),
		Metadata:     metadata,
		StatsHandler: stats.collect,
		ErrorHandler: func(_ micro.Service, err *micro.NATSError) {
			s.log.Error("service subscription failed", "subject", err.Subject, "cause", err.Description)
		},
	})
	if err != nil {
		return nil, fmt.Errorf("add service %s: %w", fn.Name, err)
	}
	s.micro = svc
	// Subscribe in reverse, so that a reply from fn.Ops[0] proves that all ops are subscribed.
	for i := range slices.Backward(fn.Ops) {
		if err := s.addEndpoint(&fn.Ops[i]); err != nil {
			return nil, err
		}
	}
	svc.Stats() // registers every endpoint with stats, so that the first STATS reply is already correct
	if l.NC.IsConnected() {
		flush, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		// Cancellation is not an error here. The service may have accepted requests already, so
		// Serve must return it to the caller, which can then stop it gracefully.
		if err := l.NC.FlushWithContext(flush); err != nil && l.NC.IsConnected() && !errors.Is(err, context.Canceled) {
			return nil, fmt.Errorf("flush subscriptions of %s: %w", fn.Name, err)
		}
	}
	if fn.Triggerable() {
		s.startTriggers(reg)
	}
	for _, w := range fn.Workers { // reconcile loops over the records of a bucket; Durable is a worker's name
		s.workers.Go(func() { b.Work(b.link.Feeding, s.withTracing(w), &s.metrics[w.Durable].panics) })
	}
	s.log.Info("serving", "version", version, "id", svc.Info().ID)
	return s, nil
}

// startTriggers starts the function's trigger consumers, and joins the election of the preferred
// writer.
func (s *Service) startTriggers(reg prometheus.Registerer) {
	b := s.bus
	consume := func(fn *Function) *trigger.Triggers {
		path := fn.Path()
		serve := func(op *Op, in *spec.Inbound, d *trigger.Delivery) { s.serveTrigger(path, op, in, d) }
		t := trigger.New(fn, b.account, s.log, newTriggerCounts(reg, fn.Name), serve)
		// The first built-in function in each process also dead-letters triggers that match no function.
		scanUnroutable := !s.fn.Custom && !b.scanAssigned.Swap(true)
		s.workers.Go(func() { t.Run(b.link.Feeding, scanUnroutable) })
		s.queues = append(s.queues, t)
		return t
	}
	s.triggers = consume(&s.fn)
	if len(s.fn.Jobs) > 0 {
		consume(&Function{Name: custom.Jobs(s.fn.Name), Ops: s.fn.Jobs, Custom: true, Postponed: s.fn.Postponed, Paused: s.fn.Paused})
	}
	b.register(s)
	s.extraSubs = newExtraSubscriptions(s)
	// After a stall, treat requests as old until the queue of extraSubs has drained too.
	b.link.Pulse.AddQueue(s.extraSubs.barrier)
	b.link.Work.Go(s.extraSubs.dispatch)
	if b.router != nil && slices.ContainsFunc(s.fn.Buckets, func(u Use) bool { return u.Writes }) {
		ctx, stop := context.WithCancel(b.link.Feeding)
		s.stopSteering = stop
		s.steering.Go(func() { s.extraSubs.steer(ctx, b.router) })
	} else {
		s.workers.Go(func() { s.extraSubs.run(b.link.Feeding) })
	}
	if !s.fn.Custom {
		s.workers.Go(func() { s.watchOlder(b.link.Feeding) })
	}
}

// awaitReady waits up to readyTimeout for fn's own readiness checks to pass. Without the wait, a
// replica that has just started would get its share of requests before it has loaded its state.
func (b *Bus) awaitReady(ctx context.Context, fn Function) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for b.link.NC.IsConnected() && !isReady(&fn) {
		if !ctxtime.Sleep(ctx, 5*time.Millisecond) {
			return
		}
	}
}

const readyTimeout = time.Second

// isReady reports whether fn's own readiness checks pass.
func isReady(fn *Function) bool {
	return fn.Ready == nil || !slices.ContainsFunc(fn.Ready(), func(c Check) bool { return !c.OK })
}

func (s *Service) addEndpoint(op *Op) error {
	m := s.metrics[op.Name]
	err := s.micro.AddEndpoint(op.Name, micro.HandlerFunc(func(r micro.Request) {
		s.receive(s.link, op, m, r.Subject(), r.Reply(), r.Data(), nats.Header(r.Headers()))
	}),
		micro.WithEndpointSubject(wire.RequestSubjects(s.path, op.Name, len(op.IDs))),
		micro.WithEndpointPendingLimits(pendingMessages, pendingBytes),
		micro.WithEndpointMetadata(map[string]string{
			"request_schema": wire.SchemaID(s.fn.Name, op.Name, "request"),
			"reply_schema":   wire.SchemaID(s.fn.Name, op.Name, "reply"),
			"triggerable":    strconv.FormatBool(op.Triggerable()),
		}))
	if err != nil {
		return fmt.Errorf("add endpoint %s: %w", op.Name, err)
	}
	return nil
}

// receive admits a request and starts its handler. It runs on the subscription's goroutine and must
// not block. The micro library reads its Request after the callback returns, so a handler that
// outlives the callback must not touch the Request. Replies are published on l instead, which has
// received the request.
func (s *Service) receive(l *link.Link, op *Op, m *opMetrics, subject, reply string, data []byte, header nats.Header) {
	s.receiveAt(time.Now(), l, op, m, subject, reply, data, header)
}

func (s *Service) receiveAt(arrived time.Time, l *link.Link, op *Op, m *opMetrics, subject, reply string, data []byte, header nats.Header) {
	// Drop the message unless its reply subject is an inbox. Any other message has no waiting
	// caller: it was a plain publish or was delivered by a stream. Its reply subject may even
	// belong to a stream, which would store the reply.
	if !wire.IsInbox(reply) {
		m.noReply.Add(1)
		return
	}
	if s.fn.Custom && op.Name == "view" {
		op, subject = s.readOnlyOp(op, subject)
		m = s.metrics[op.Name]
	}
	m.requests.Add(1)
	if now := arrived.UnixNano(); !op.Private && s.fn.Name != wire.Registry && time.Duration(now-s.notedAt.Load()).Abs() > lanes.NoteEvery {
		s.notedAt.Store(now)
		lanes.NoteRequest(s.fn.Name, arrived)
	}
	// After a stall, backdate requests with side effects to the earliest time at which they may
	// have been sent, so that they are rejected if their deadline has passed. Reads are harmless,
	// so they are served in case the caller is still waiting.
	if s.fn.Acts(op) {
		arrived = l.Pulse.Sent(arrived)
	}
	x := &exchange{service: s, link: l, path: s.path, responder: requestResponder{}, op: op, metrics: m, in: spec.Inbound{
		Subject: subject, Reply: reply, Data: data, Header: spec.CanonicalHeaders(header), Arrived: arrived,
	}}
	x.startSpan()
	size := int64(len(x.in.Data))
	if count, bytes := s.inFlight.Add(1), s.inFlightBytes.Add(size); count > maxInFlight || bytes > maxInFlightBytes {
		if s.extraSubs != nil {
			s.extraSubs.overloads.Add(1)
		}
		x.fail(wire.Errorf(wire.Busy, "this replica has too many requests in flight; retry later"))
		s.releaseCapacity(size)
		return
	}
	m.inflight.Add(1)
	s.handlers.Add(1)
	x.start()
}

// readOnlyOp returns the op and the usual subject of a request on a [custom.ReadSubject]. It returns
// any other request for the op view unchanged.
func (s *Service) readOnlyOp(view *Op, subject string) (*Op, string) {
	if ids := wire.SubjectIDs(nil, subject, s.path, view.Name); len(ids) > 1 {
		if i := slices.IndexFunc(s.fn.Ops, func(op Op) bool { return op.ReadOnly && op.Name == ids[0] }); i >= 0 {
			return &s.fn.Ops[i], wire.Subject(s.path, ids[0], ids[1:]...)
		}
	}
	return view, subject
}

// serveTrigger runs a trigger through the same handler as a request. Triggers have their own
// concurrency limit and skip admission.
func (s *Service) serveTrigger(path string, op *Op, in *spec.Inbound, d *trigger.Delivery) {
	x := &exchange{service: s, path: path, responder: triggerResponder{d}, op: op, metrics: s.metrics[op.Name], in: *in}
	x.startSpan()
	if s.fn.Custom { // its turn has a goroutine, and starts the triggers of a key in order
		x.serve()
		return
	}
	x.start()
}

// releaseCapacity returns the admission capacity of a request whose body has size bytes.
func (s *Service) releaseCapacity(size int64) {
	s.inFlight.Add(-1)
	s.inFlightBytes.Add(-size)
}

// stopMargin is the part of the shutdown timeout that is reserved for sending the last replies.
const stopMargin = 2 * time.Second

// Stop shuts down the given services gracefully. It returns when every accepted request has its
// reply queued on the connection, or when ctx is done. A request that is still running shortly
// before ctx's deadline gets a timeout error.
func (b *Bus) Stop(ctx context.Context, services ...*Service) error {
	if end, hasDeadline := ctx.Deadline(); hasDeadline {
		for _, s := range services {
			s.deadlines.endBy(end.Add(-min(stopMargin, time.Until(end)/4))) // caps the deadline of every request
		}
	}
	for _, s := range services {
		if s.stopSteering != nil {
			s.stopSteering()
		}
	}
	for _, s := range services {
		s.steering.Wait()
	}
	b.link.StopFeeds() // stops watches and workers; workers requeue unfinished items
	for _, s := range services {
		s.workers.Wait()
	}
	if err := unsubscribe(ctx, services); err != nil {
		return err
	}
	// A subscription counts as drained when its last message is dequeued, which is slightly before
	// receive has added that message to s.handlers. Pause, so that s.handlers.Wait covers it.
	ctxtime.Sleep(ctx, 25*time.Millisecond)
	for _, s := range services {
		s.markUnsubscribed()
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for _, s := range services {
			s.handlers.Wait()
			for _, q := range s.queues {
				q.Wait()
			}
			s.log.Info("stopped")
		}
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for in-flight requests: %w", ctx.Err())
	}
}

// unsubscribe stops the micro services. micro's Stop returns before its subscriptions are drained, so
// unsubscribe polls each connection's subscription count until they are gone.
func unsubscribe(ctx context.Context, services []*Service) error {
	otherSubs := map[*nats.Conn]int{}
	for _, s := range services {
		otherSubs[s.link.NC] = s.link.NC.NumSubscriptions()
	}

	for _, s := range services {
		otherSubs[s.link.NC] -= subscriptionsOf(&s.fn)
		if err := s.micro.Stop(); err != nil {
			return fmt.Errorf("stop service %s: %w", s.fn.Name, err)
		}
	}

	for nc, others := range otherSubs {
		for nc.IsConnected() && nc.NumSubscriptions() > max(others, 0) {
			if !ctxtime.Sleep(ctx, 5*time.Millisecond) {
				return fmt.Errorf("drain subscriptions: %w", ctx.Err())
			}
		}
	}
	return nil
}
