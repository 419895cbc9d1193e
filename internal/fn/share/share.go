// Package share divides the triggers stream among its queues, so that one function's backlog stops
// neither another function nor the fleet's triggers. A queue holds the triggers of one function, or its
// jobs. Start with [Meter.Round].
package share

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/server"
	"muster/wire"
)

// DeadLetters stands for the queue of messages that go to the stream of dead letters. That stream
// discards its oldest messages, so they are only paced.
const DeadLetters = "."

const (
	measurementLifetime = time.Second
	// refusalLifetime is how long a full queue is not counted again.
	refusalLifetime = 50 * time.Millisecond
	// storedOverhead approximates what JetStream stores with a message.
	storedOverhead = 40
	// maxQueues is the number of queues above which those that are not in use are forgotten.
	maxQueues = 4096
)

// Meter admits and paces the triggers that one connection publishes. It is safe for concurrent use.
type Meter struct {
	nc          *nats.Conn
	seesDurable func(queue string) bool

	mu       sync.Mutex
	queues   map[string]*queue
	latest   measurement
	admitted int64 // bytes of all rounds so far
	finished int64 // bytes of those that have ended
}

// measurement is the state of the stream at one time.
type measurement struct {
	fill
	at       time.Time
	number   uint64 // rises with each measurement
	finished int64  // Meter.finished before it was taken
}

type queue struct {
	name  string
	users int           // guarded by Meter.mu
	turn  chan struct{} // held during a round; guards the remaining fields

	window      window
	backlog     backlog
	countedWith uint64    // the number of the measurement that was taken with the last count
	nextCount   time.Time // the earliest time for another
	countErr    error     // of the last count
}

// NewMeter returns a meter. seesDurable reports whether the NATS user may inspect a queue's consumer.
func NewMeter(nc *nats.Conn, seesDurable func(queue string) bool) *Meter {
	return &Meter{nc: nc, seesDurable: seesDurable, queues: map[string]*queue{}}
}

// Round calls publish once, with as many of the first messages as the queue has room for and the stream
// can store promptly. publish must wait for their acknowledgements. If there is no room for the first
// message, Round returns a [wire.Busy] error instead. messages must not be empty.
func (m *Meter) Round(ctx context.Context, name string, messages []*nats.Msg, publish func([]*nats.Msg)) error {
	q, err := m.acquire(ctx, name)
	if err != nil {
		return err
	}
	defer m.release(q)

	sizes := make([]int64, min(len(messages), q.window.size))
	for i := range sizes {
		sizes[i] = sizeOf(messages[i])
	}

	n := fill{}.round(0, sizes)
	if name != DeadLetters {
		if n, err = m.admit(ctx, q, sizes); err != nil {
			return err
		}
		defer m.finish(sizes[:n])
	}

	began := time.Now()
	publish(messages[:n])
	q.window = q.window.after(n, time.Since(began))
	return nil
}

// Admit is like [Meter.Round] for one message that needs neither order nor pacing. The caller publishes
// it, and then calls done.
func (m *Meter) Admit(ctx context.Context, name string, message *nats.Msg) (done func(), err error) {
	q, err := m.acquire(ctx, name)
	if err != nil {
		return nil, err
	}
	defer m.release(q)

	sizes := []int64{sizeOf(message)}
	if _, err := m.admit(ctx, q, sizes); err != nil {
		return nil, err
	}
	return func() { m.finish(sizes) }, nil
}

func sizeOf(message *nats.Msg) int64 { return int64(message.Size() + storedOverhead) }

// acquire waits for a queue's turn, which the caller must release.
func (m *Meter) acquire(ctx context.Context, name string) (*queue, error) {
	q := m.use(name)
	select {
	case q.turn <- struct{}{}:
		return q, nil
	case <-ctx.Done():
		m.leave(q)
		return nil, server.AsUnavailable("stream "+wire.StreamTriggers, ctx.Err())
	}
}

func (m *Meter) use(name string) *queue {
	m.mu.Lock()
	defer m.mu.Unlock()

	q := m.queues[name]
	if q == nil {
		if len(m.queues) >= maxQueues {
			maps.DeleteFunc(m.queues, func(_ string, q *queue) bool { return q.users == 0 })
		}
		q = &queue{name: name, turn: make(chan struct{}, 1), window: window{size: 2 * minWindow}}
		m.queues[name] = q
	}
	q.users++
	return q
}

func (m *Meter) release(q *queue) {
	<-q.turn
	m.leave(q)
}

func (m *Meter) leave(q *queue) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q.users--
}

// admit reserves room for at least one of the messages, and returns their number.
func (m *Meter) admit(ctx context.Context, q *queue, sizes []int64) (int, error) {
	if m.isStale() {
		// After a failure the previous measurement applies, with all that was admitted since.
		_, _ = m.measure(ctx)
	}

	mayCount := !time.Now().Before(q.nextCount)
	n, stream := m.reserve(q, sizes, !mayCount)
	if n == 0 && mayCount {
		q.countErr = m.count(ctx, q, sizes[0])
		n, stream = m.reserve(q, sizes, true)
		if n == 0 {
			q.nextCount = q.nextCount.Add(refusalLifetime)
		}
	}

	switch {
	case n > 0:
		return n, nil
	case q.countErr != nil:
		return 0, server.AsUnavailable("stream "+wire.StreamTriggers, q.countErr)
	}
	return 0, errNoRoom(q.name, q.backlog, stream)
}

func (m *Meter) isStale() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.latest.at) > measurementLifetime || m.finished-m.latest.finished > m.latest.stride()
}

// reserve takes the room for one round, and returns its length. A queue without a current count is
// taken to hold all that the stream does, so no queue is counted while the stream is nearly empty.
func (m *Meter) reserve(q *queue, sizes []int64, trustsCount bool) (int, fill) {
	m.mu.Lock()
	defer m.mu.Unlock()

	stream := m.latest.fill
	stream.bytes += m.admitted - m.latest.finished
	held := stream.bytes
	if trustsCount || q.countedWith == m.latest.number {
		held = min(held, q.backlog.bytes)
	}

	n := stream.round(held, sizes)
	for _, size := range sizes[:n] {
		m.admitted += size
		q.backlog = q.backlog.plus(size)
	}
	return n, stream
}

func (m *Meter) finish(sizes []int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, size := range sizes {
		m.finished += size
	}
}
