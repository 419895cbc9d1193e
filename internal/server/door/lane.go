package door

import (
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/runtime/server"
	"muster/wire"
)

// This file passes the triggers of one queue on, in the order of their arrival.

const (
	// batchSize is the most triggers that are offered for one round.
	batchSize = 128
	// ackTimeout is how long a lane waits for the next acknowledgement. A later one still reaches its
	// publisher.
	ackTimeout = time.Second
	// outagePatience is how long a trigger waits while the stream does not answer.
	outagePatience = 5 * time.Second
)

var (
	errStopping = wire.Errorf(wire.Unavailable, "the node is stopping; try again")
	errSilent   = wire.Errorf(wire.Unavailable, "stream %s does not answer; see muster status", wire.StreamTriggers)
)

// trigger is a message that waits at the door.
type trigger struct {
	msg     *nats.Msg
	reply   string // "" if its publisher awaits no acknowledgement
	round   string // see [share.HeaderRound]
	bytes   int
	arrived time.Time
}

// lane holds the waiting triggers of one queue. Door.mu guards waiting and bytes.
type lane struct {
	queue    string
	waiting  []trigger
	bytes    int
	isSilent bool // the stream has answered nothing of the last round
}

// round is a set of triggers that were passed on together.
type round struct {
	queue     string
	answers   chan struct{}
	unwatched atomic.Int64 // those without an acknowledgement whose publisher awaits none
}

// drain runs until the lane is empty.
func (d *Door) drain(l *lane) {
	for batch := d.advance(l, 0); len(batch) > 0; {
		handled, err := d.pass(l, batch)
		if err != nil {
			d.refuse(l.queue, batch[0], wire.AsError(err))
			handled = 1
		}
		batch = d.advance(l, handled)
	}
}

// advance removes the first n triggers of a lane, and returns the next ones. It removes an empty lane.
func (d *Door) advance(l *lane, n int) []trigger {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, t := range l.waiting[:n] {
		l.bytes -= t.bytes
		d.bytes -= t.bytes
	}
	clear(l.waiting[:n])
	l.waiting = l.waiting[n:]
	if len(l.waiting) == 0 {
		delete(d.lanes, l.queue)
	}
	return l.waiting[:min(len(l.waiting), batchSize)]
}

// pass publishes the first triggers of a batch and returns their number, or returns why the first is refused.
func (d *Door) pass(l *lane, batch []trigger) (passed int, err error) {
	if d.running.Err() != nil {
		return 0, errStopping
	}
	if l.isSilent && time.Since(batch[0].arrived) > outagePatience {
		return 0, errSilent
	}
	msgs := d.unbroken(batch)
	if len(msgs) == 0 {
		return 0, wire.Errorf(wire.Busy, "a trigger that was published together with this one has been refused; try again")
	}

	err = d.meter.Round(d.running, l.queue, msgs, func(round []*nats.Msg) {
		passed = len(round)
		l.isSilent = !d.forward(l.queue, batch[:passed])
	})
	return passed, err
}

// unbroken returns the messages of a batch up to the first that would overtake a refused one.
func (d *Door) unbroken(batch []trigger) (msgs []*nats.Msg) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, t := range batch {
		if t.round != "" && d.broken.has(t.round) {
			break
		}
		msgs = append(msgs, t.msg)
	}
	return msgs
}

// forward publishes triggers to the stream, waits for their acknowledgements, and reports whether any
// came. Each reply subject ends in that of the publisher, so a late acknowledgement needs no state.
func (d *Door) forward(queue string, triggers []trigger) (isAnswered bool) {
	id, r := nuid.Next(), &round{queue: queue, answers: make(chan struct{}, len(triggers))}
	d.mu.Lock()
	d.rounds[id] = r
	d.mu.Unlock()

	sent := 0
	for _, t := range triggers {
		msg := &nats.Msg{Subject: exitPrefix + t.msg.Subject, Reply: d.inbox + id, Header: t.msg.Header, Data: t.msg.Data}
		if t.reply != "" {
			msg.Reply += "." + t.reply
		}
		if err := d.nc.PublishMsg(msg); err != nil {
			d.refuse(queue, t, wire.Errorf(wire.Unavailable, "the trigger cannot be passed on to stream %s: %v", wire.StreamTriggers, err))
			continue
		}
		sent++
		if t.reply == "" {
			r.unwatched.Add(1)
		}
	}

	timeout := time.NewTimer(ackTimeout)
	defer timeout.Stop()
	for answered := range sent {
		select {
		case <-r.answers:
			timeout.Reset(ackTimeout)
		case <-timeout.C:
			time.AfterFunc(outagePatience, func() { d.endRound(id, r) })
			return answered > 0
		}
	}

	d.endRound(id, r)
	return true
}

// endRound stops waiting for acknowledgements, and records the loss of triggers that no publisher will repeat.
func (d *Door) endRound(id string, r *round) {
	d.mu.Lock()
	delete(d.rounds, id)
	d.mu.Unlock()

	if r.unwatched.Load() > 0 {
		d.noteLoss(r.queue, errSilent)
	}
}

// acknowledge returns the stream's reply to the publisher, and counts it for its round.
func (d *Door) acknowledge(reply *nats.Msg) {
	id, publisher, _ := strings.Cut(strings.TrimPrefix(reply.Subject, d.inbox), ".")
	if publisher != "" {
		d.reply(&nats.Msg{Subject: publisher, Header: reply.Header, Data: reply.Data})
	}

	d.mu.Lock()
	r := d.rounds[id]
	d.mu.Unlock()
	if r == nil {
		return
	}

	if publisher == "" {
		r.unwatched.Add(-1)
		if _, err := server.DecodeAck(reply); err != nil {
			d.noteLoss(r.queue, server.AsUnavailable("stream "+wire.StreamTriggers, err))
		}
	}
	select {
	case r.answers <- struct{}{}:
	default:
	}
}

func (d *Door) reply(msg *nats.Msg) {
	if len(msg.Subject) > maxSubjects {
		return
	}
	if err := d.nc.PublishMsg(msg); err != nil && !errors.Is(err, nats.ErrConnectionClosed) {
		d.log.Debug("cannot answer the publisher of a trigger", "cause", err)
	}
}
