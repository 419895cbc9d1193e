package trigger

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/msgid"
	"muster/runtime/server"
)

// This file publishes dead letters and their replays, also if their ids are stuck; see package msgid.

// sendLetter publishes a dead letter without blocking, and passes the result to done. isNew is false if
// the server has discarded a duplicate.
func (t *Triggers) sendLetter(letter *nats.Msg, done func(isNew bool, err error)) {
	t.link.Requests.Send(letter, func(reply *nats.Msg, err error) {
		isNew := false
		if err == nil {
			isNew, err = server.DecodeAck(reply)
		}
		if !msgid.InProcess(err) {
			done(isNew, err)
			return
		}

		go func() {
			ctx, cancel := context.WithTimeout(t.link.Closing, 2*letterTimeout)
			defer cancel()
			done(publishWithID(ctx, t.link.JS, letter, letter.Header.Get(nats.MsgIdHdr)))
		}()
	})
}

// publishWithID stores msg, unless its stream already has a message with the given id.
func publishWithID(ctx context.Context, js jetstream.JetStream, msg *nats.Msg, id string) (isNew bool, err error) {
	publish := func(id string) error {
		copied := &nats.Msg{Subject: msg.Subject, Header: plainHeaders(msg.Header), Data: msg.Data}
		ack, err := js.PublishMsg(ctx, copied, jetstream.WithMsgID(id))
		isNew = err == nil && !ack.Duplicate
		return err
	}

	sent := time.Now()
	err = publish(id)
	err = msgid.Settle(ctx, id, sent, err, publish)
	return isNew, err
}
