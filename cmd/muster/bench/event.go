package bench

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// This file implements the benchmark workloads that change the desired state of a hive and then
// wait for the event that Muster publishes for the change. Each caller changes its own hive.

// triggerCallers multiplies the number of callers for the trigger workload. Real senders do not
// wait for the result, so they have more triggers in flight than they would have synchronous
// requests.
const triggerCallers = 8

// eventWaiter receives hive events and wakes the caller that is waiting for each.
type eventWaiter struct {
	b       *benchmark
	mu      sync.Mutex
	signals map[string]chan struct{} // by hive name; signaled when an event arrives
	sent    map[int]int              // number of triggers sent, by caller
}

// consume receives events through a JetStream consumer until stop is called.
func (e *eventWaiter) consume(ctx context.Context) (stop func(), err error) {
	c, err := e.b.js.OrderedConsumer(ctx, wire.StreamEvents, jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{wire.EventSubject(wire.EventKind(wire.EventHiveDeclared), "*")},
		DeliverPolicy:  jetstream.DeliverNewPolicy,
	})
	if err != nil {
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("consume stream %s (is muster serve running?): %w", wire.StreamEvents, err))
	}
	consumer, err := c.Consume(func(m jetstream.Msg) { e.notify(m.Subject()) })
	if err != nil {
		return nil, err
	}
	return consumer.Stop, nil
}

// subscribe receives events through a core NATS subscription until stop is called.
func (e *eventWaiter) subscribe(context.Context) (stop func(), err error) {
	sub, err := e.b.conns[0].Subscribe(wire.EventSubject(wire.EventKind(wire.EventHiveDeclared), "*"), func(m *nats.Msg) { e.notify(m.Subject) })
	if err != nil {
		return nil, err
	}
	return func() { sub.Unsubscribe() }, e.b.conns[0].Flush() //nolint:errcheck // closing the connection also unsubscribes
}

// notify signals the caller of the hive that is named by the subject's last token.
func (e *eventWaiter) notify(subject string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if signal := e.signals[subject[strings.LastIndexByte(subject, '.')+1:]]; signal != nil {
		select {
		case signal <- struct{}{}:
		default:
		}
	}
}

// expect returns the channel that signals hive's next event. It discards any earlier signal.
func (e *eventWaiter) expect(hive string) chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	signal := e.signals[hive]
	if signal == nil {
		signal = make(chan struct{}, 1)
		e.signals[hive] = signal
	}
	select {
	case <-signal:
	default:
	}
	return signal
}

// nextTrigger increments and returns the caller's trigger count, from which setBody derives the
// state. The count is not reset between the benchmark's measuring rounds, because a caller that set
// the same state twice in a row would change nothing and get no event.
func (e *eventWaiter) nextTrigger(caller int) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.sent[caller]++
	return e.sent[caller]
}

func awaitEvent(signal chan struct{}) error {
	select {
	case <-signal:
		return nil
	case <-time.After(10 * time.Second):
		return fmt.Errorf("no event arrived within 10s")
	}
}

// setBody returns the body of the n-th declare.set request, which sets the desired state of an
// agent. The state alternates between up and paused.
func setBody(n int) string {
	return `{"state":"` + []string{"up", "paused"}[n%2] + `","reply":"brief"}`
}

// trigger changes the agent named "one" on caller i's hive with a trigger, and waits for the event.
// The returned message is JetStream's publish ack.
func (e *eventWaiter) trigger(i, _ int) (*nats.Msg, error) {
	n := e.nextTrigger(i)
	hive := e.b.prefix + "-t" + strconv.Itoa(i)
	signal := e.expect(hive)
	msg := &nats.Msg{Subject: wire.TriggerSubject(wire.Declare, "set", hive, "one"), Data: []byte(setBody(n)), Header: nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEID: {nuid.Next()}, wire.HeaderCESource: {"/muster/bench"}, wire.HeaderCEType: {"muster.bench"},
	}}
	reply, err := e.b.conns[i%numConns].RequestMsg(msg, 10*time.Second)
	if err != nil {
		return nil, err
	}
	return reply, awaitEvent(signal)
}

// set is like trigger, but sends a synchronous request, caller i's n-th. It waits for the event
// only if the request changed anything. The measured time includes the request, so it slightly
// overstates the delay from write to event.
func (e *eventWaiter) set(i, n int) (*nats.Msg, error) {
	hive := e.b.prefix + "-" + strconv.Itoa(i)
	signal := e.expect(hive)
	reply, err := e.b.request(i, wire.Subject(wire.Declare, "set", hive, "one"), []byte(setBody(n)))
	if err != nil {
		return nil, err
	}
	if strings.Contains(string(reply.Data), `"changed":false`) {
		return reply, nil
	}
	return reply, awaitEvent(signal)
}
