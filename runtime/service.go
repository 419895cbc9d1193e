package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
	"github.com/prometheus/client_golang/prometheus"

	"muster/internal/health"
	"muster/internal/release"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// What one function takes in at once on one replica. Past it the answer is Busy, long before NATS would drop messages.
const (
	maxInFlight      = 4096
	maxInFlightBytes = 64 << 20
	pendingMessages  = 64 << 10 // of each subscription; they are taken off it at once
	pendingBytes     = 256 << 20
)

// Service is a function that serves requests.
type Service struct {
	fn       Function
	declared Function // fn without its schema op
	path     string   // of its subjects
	bus      *Bus
	log      *slog.Logger
	micro    micro.Service
	metrics  map[string]*opMetrics
	queue    *trigger.Triggers // nil when it takes none
	shares   *shares           // nil for what has no changes to share
	older    atomic.Pointer[olderReplicas]

	handlers  sync.WaitGroup
	workers   sync.WaitGroup
	inFlight  atomic.Int64
	bytes     atomic.Int64
	deadlines *deadlines
	subs      int // subscriptions that the micro service holds
}

// microSubscriptions is how many a micro service holds beside those of its endpoints: PING, INFO and STATS, of all services,
// of those of its name, and its own.
const microSubscriptions = 9

// Serve makes the function a micro service on the bus. It returns once the subscriptions are at the server, or at once
// when there is none yet; then they follow when there is.
func (b *Bus) Serve(ctx context.Context, fn Function, reg prometheus.Registerer) (*Service, error) {
	for _, use := range fn.Buckets {
		if err := b.account.Use(ctx, use); err != nil {
			return nil, err
		}
	}
	for _, spec := range fn.Streams() {
		b.Stream(spec)
	}
	declared := fn
	fn = spec.WithSchema(fn)
	s := &Service{fn: fn, declared: declared, path: fn.Path(), bus: b, log: b.link.Log.With("function", fn.Name), metrics: newMetrics(reg, fn), deadlines: newDeadlines()}
	for _, task := range fn.Tasks {
		s.workers.Go(func() { task(b.link.Feeding) })
	}
	b.settle(ctx, fn)
	if slices.ContainsFunc(fn.Ops, func(o Op) bool { return fn.Acts(&o) }) {
		b.link.Pulse.Start(b.link.Closing, b.link.NC, b.link.Log, &b.link.Work)
	}
	if fn.Triggerable() { // not on hives and sleds
		var err error
		b.reports.Do(func() { err = errors.Join(reg.Register(natsCollector{b}), b.serveReports()) })
		if err != nil {
			return nil, err
		}
	}
	version := fn.Version
	if b.build != "" {
		version += "+" + b.build
	}
	version = cmp.Or(b.version, version)
	svc, err := micro.AddService(b.link.NC, micro.Config{
		Name: wire.Service(fn.Name), Version: version, Description: fn.Description,
		QueueGroup: wire.QueueGroup(fn.Name),
		Metadata:   map[string]string{"function": fn.Name, release.Key: release.Current, health.ReplicaKey: b.id},
		StatsHandler: func(e *micro.Endpoint) any {
			if m := s.metrics[e.Name]; m != nil {
				return m.stats()
			}
			return nil
		},
		ErrorHandler: func(_ micro.Service, err *micro.NATSError) {
			s.log.Error("service subscription", "subject", err.Subject, "cause", err.Description)
		},
	})
	if err != nil {
		return nil, fmt.Errorf("add service %s: %w", fn.Name, err)
	}
	s.micro = svc
	for i := range slices.Backward(fn.Ops) { // when the first op answers, all others do
		if err := s.listen(&fn.Ops[i]); err != nil {
			return nil, err
		}
	}
	s.subs = microSubscriptions + len(fn.Ops)
	if b.link.NC.IsConnected() {
		flush, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		// It may have taken requests already: who is stopped meanwhile gets the service, to end it in order.
		if err := b.link.NC.FlushWithContext(flush); err != nil && b.link.NC.IsConnected() && !errors.Is(err, context.Canceled) {
			return nil, fmt.Errorf("flush subscriptions of %s: %w", fn.Name, err)
		}
	}
	if fn.Triggerable() {
		s.queue = trigger.New(&s.fn, b.account, s.log, newCounts(reg, fn.Name), s.serveTrigger)
		b.takes(s)
		strays := false // one function of a process looks for them
		b.strays.Do(func() { strays = true })
		s.workers.Go(func() { s.queue.Run(b.link.Feeding, strays) })
		s.shares = newShares(s)
		b.link.Pulse.Awaits(s.shares.pass)
		b.link.Work.Go(s.shares.take)
		s.workers.Go(func() { s.shares.run(b.link.Feeding) })
		s.workers.Go(func() { s.watchOlder(b.link.Feeding) })
	}
	for _, w := range fn.Workers {
		s.workers.Go(func() { b.Work(b.link.Feeding, s.spanned(w), &s.metrics[w.Durable].panics) })
	}
	s.log.Info("serving", "version", version, "id", svc.Info().ID)
	return s, nil
}

// settle waits, not for long, until a function says that it is ready by itself: one that has just begun would be asked like
// the others, and know less.
func (b *Bus) settle(ctx context.Context, fn Function) {
	ctx, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	for fn.Ready != nil && b.link.NC.IsConnected() && slices.ContainsFunc(fn.Ready(), func(c Check) bool { return !c.OK }) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(5 * time.Millisecond):
		}
	}
}

const settleLimit = time.Second

func (s *Service) listen(op *Op) error {
	m := s.metrics[op.Name]
	err := s.micro.AddEndpoint(op.Name, micro.HandlerFunc(func(r micro.Request) {
		s.receive(op, m, r.Subject(), r.Reply(), r.Data(), nats.Header(r.Headers()))
	}),
		micro.WithEndpointSubject(wire.RequestSubjects(s.path, op.Name, len(op.IDs))),
		micro.WithEndpointPendingLimits(pendingMessages, pendingBytes),
		micro.WithEndpointMetadata(map[string]string{
			"request_schema": wire.SchemaID(s.fn.Name, op.Name, "request"),
			"reply_schema":   wire.SchemaID(s.fn.Name, op.Name, "reply"),
			"triggerable":    strconv.FormatBool(op.Changes),
		}))
	if err != nil {
		return fmt.Errorf("add endpoint %s: %w", op.Name, err)
	}
	return nil
}

// receive runs on the subscription's goroutine and must not wait. micro reads its request after it returns, so nothing
// that runs longer may touch it: the reply goes out through the connection.
func (s *Service) receive(op *Op, m *opMetrics, subject, reply string, data []byte, header nats.Header) {
	if !wire.IsInbox(reply) { // nobody waits: published without, delivered by a stream, or meant to be stored in one
		m.noReply.Add(1)
		return
	}
	m.requests.Add(1)
	arrived := time.Now()
	if s.fn.Acts(op) { // who only wants to know something is answered, just in case
		arrived = s.bus.link.Pulse.Sent(arrived)
	}
	x := &exchange{s: s, end: caller{}, op: op, m: m, in: spec.Inbound{
		Subject: subject, Reply: reply, Data: data, Header: spec.Spelled(header), Arrived: arrived,
	}}
	x.trace()
	size := int64(len(x.in.Data))
	if s.inFlight.Add(1) > maxInFlight || s.bytes.Add(size) > maxInFlightBytes {
		if s.shares != nil {
			s.shares.over.Add(1)
		}
		x.fail(wire.Errorf(wire.Busy, "this replica serves as many requests as it can; ask again"))
		s.leave(size)
		return
	}
	m.inflight.Add(1)
	s.handlers.Add(1)
	if op.Hot() && size <= hotBody {
		x.serve()
		return
	}
	go x.serve()
}

// serveTrigger serves a trigger as if it were a request.
func (s *Service) serveTrigger(op *Op, in *spec.Inbound, d *trigger.Delivery) {
	x := &exchange{s: s, end: queued{d}, op: op, m: s.metrics[op.Name], in: *in}
	x.trace()
	if op.Hot() && len(in.Data) <= hotBody {
		x.serve()
		return
	}
	go x.serve()
}

// hotBody is the largest body that is decoded on the goroutine that takes requests off the connection, in bytes.
const hotBody = 4 << 10

func (s *Service) leave(size int64) {
	s.inFlight.Add(-1)
	s.bytes.Add(-size)
}

// stopMargin is what is kept of the time to stop for the last answers to leave.
const stopMargin = 2 * time.Second

// Stop stops the services of this bus and returns once every request taken is answered and on its way, or when ctx ends. A
// request whose caller would wait for longer is answered before, that its time is up.
// micro's own Stop returns before its subscriptions are drained, so this waits until the connection holds none of them.
func (b *Bus) Stop(ctx context.Context, services ...*Service) error {
	if end, limited := ctx.Deadline(); limited {
		for _, s := range services {
			s.deadlines.endBy(end.Add(-min(stopMargin, time.Until(end)/4)))
		}
	}
	b.link.EndFeeds() // and workers, which give back what they have in hand
	for _, s := range services {
		s.workers.Wait()
	}
	left := b.link.NC.NumSubscriptions()
	for _, s := range services {
		left -= s.subs
		if err := s.micro.Stop(); err != nil {
			return fmt.Errorf("stop service %s: %w", s.fn.Name, err)
		}
	}
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for b.link.NC.IsConnected() && b.link.NC.NumSubscriptions() > max(left, 0) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("drain subscriptions: %w", ctx.Err())
		}
	}
	// A subscription counts as drained when its last message is taken off, a moment before the handler has counted it.
	select {
	case <-time.After(25 * time.Millisecond):
	case <-ctx.Done():
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for _, s := range services {
			s.handlers.Wait()
			if s.queue != nil {
				s.queue.Wait()
			}
			s.log.Info("stopped")
		}
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for requests under way: %w", ctx.Err())
	}
}
