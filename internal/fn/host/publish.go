package host

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/share"
	"muster/internal/msgid"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// This file is the function's only way into the streams of triggers and dead letters.

// maxPublishes is the most messages that one call of publishInOrder takes.
const maxPublishes = 256

func newMeter(h *host) *share.Meter {
	return share.NewMeter(h.bus.Conn(), func(queue string) bool { return custom.FunctionOf(queue) == h.def.Name })
}

// queueOf returns the queue whose share m takes.
func queueOf(m core.Message) string {
	if m.Failure != nil {
		return share.DeadLetters
	}
	return m.Queue
}

// publishInOrder stores messages with the same [queueOf] as triggers or dead letters, and returns the
// length of the prefix that is stored. A send that can never be published is stored as a dead letter.
// After a fault, later messages may be stored too; their ids make a repeat harmless.
//
// It does not wait for room. If the queue has used up its share, the error has the code [wire.Busy].
// Every error is a retryable [*wire.Error].
func (h *host) publishInOrder(ctx context.Context, messages []core.Message) (published int, err error) {
	msgs := make([]*nats.Msg, len(messages))
	for i, m := range messages {
		msgs[i] = h.letters.Event(m)
	}

	// A denied publish gets no reply and costs a timeout, so each op is tried only once.
	denied := map[string]bool{}
	grantOf := func(m core.Message) string { return wire.TriggerSubjects(m.Queue, m.Op, len(m.Keys)) }
	isDenied := func(m core.Message) bool { return len(denied) > 0 && denied[grantOf(m)] }

	for began := time.Now(); published < len(messages); published++ {
		end := len(messages)
		if i := slices.IndexFunc(messages[published:], isDenied); i >= 0 {
			end = published + i
		}
		stored, err := h.publishMsgs(ctx, queueOf(messages[0]), msgs[published:end])
		published += stored
		if published == len(messages) {
			break
		}

		var reason *wire.Error
		switch m := messages[published]; {
		case m.Failure != nil:
			return published, err
		case isDenied(m) || h.bus.Account().Link().DeniedPublish(msgs[published].Subject, began):
			denied[grantOf(m)] = true
			reason = wire.Errorf(wire.Unavailable, "the function's NATS user may not send to %s; grant that with --sends %[1]s", m.Queue+"."+m.Op)
		case errors.Is(err, nats.ErrMaxPayload):
			reason = store.TooLarge("the message", len(m.Body), h.bus.MaxValue())
		default:
			return published, err
		}
		if err := h.publish(ctx, h.letters.FailedSend(messages[published], reason)); err != nil {
			return published, err
		}
	}
	return published, nil
}

// publish is publishInOrder for one message.
func (h *host) publish(ctx context.Context, m core.Message) error {
	_, err := h.publishInOrder(ctx, []core.Message{m})
	return err
}

// publishMsgs stores messages in a queue, and returns the length of the prefix that is stored.
func (h *host) publishMsgs(ctx context.Context, queue string, msgs []*nats.Msg) (published int, err error) {
	for published < len(msgs) {
		var results []error
		var sent time.Time
		err := h.meter.Round(ctx, queue, msgs[published:], func(round []*nats.Msg) {
			if queue != share.DeadLetters {
				markRound(round)
			}
			sent = time.Now()
			results = h.pipeline(ctx, round)
		})
		if err != nil {
			return published, err
		}

		for _, result := range results {
			msg := msgs[published]
			if err := h.settle(ctx, msg, sent, result); err != nil {
				return published, err
			}
			if queue == share.DeadLetters {
				h.log.Warn("dead-lettered", "subject", msg.Subject, "code", msg.Header.Get(wire.HeaderDeadCode), "message", msg.Header.Get(wire.HeaderDeadError))
			}
			published++
		}
	}
	return published, nil
}

func markRound(round []*nats.Msg) {
	id := nuid.Next()
	for _, msg := range round {
		msg.Header.Set(share.HeaderRound, id)
	}
}

// pipeline publishes messages without waiting in between, and returns the result of each. They share
// a connection, so the stream receives them in order.
func (h *host) pipeline(ctx context.Context, msgs []*nats.Msg) []error {
	acks := make([]chan error, len(msgs))
	for i, msg := range msgs {
		if ctx.Err() != nil {
			break
		}
		ack := make(chan error, 1)
		acks[i] = ack
		h.bus.Account().Link().Requests.Send(msg, func(reply *nats.Msg, err error) {
			if err == nil {
				err = share.CheckAck(reply)
			}
			ack <- err
		})
	}

	results := make([]error, len(msgs))
	for i, ack := range acks {
		select {
		case results[i] = <-ack:
		case <-ctx.Done():
			results[i] = ctx.Err()
		}
	}
	return results
}

// settle turns the first result of publishing msg into the final one.
func (h *host) settle(ctx context.Context, msg *nats.Msg, sent time.Time, result error) error {
	err := msgid.Settle(ctx, msg.Header.Get(nats.MsgIdHdr), sent, result, func(id string) error {
		msg.Header.Set(nats.MsgIdHdr, id)
		msg.Header.Del(share.HeaderRound)
		return h.pipeline(ctx, []*nats.Msg{msg})[0]
	})
	if _, isRefusal := errors.AsType[*wire.Error](err); err == nil || isRefusal {
		return err
	}
	return server.AsUnavailable("subject "+msg.Subject, err)
}
