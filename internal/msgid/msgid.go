// Package msgid gets a publisher past a message id that JetStream keeps "in process". See [Settle].
//
// A stream's leader notes an id when it proposes the message, and rejects repeats until the message
// is stored. If an election drops the proposal, nats-server 2.15 can keep the note, and then rejects
// the id whenever that server leads.
package msgid

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
)

const (
	codeInProcess jetstream.ErrorCode = 10158

	// patience is how long an earlier copy of a message may take to be stored.
	patience   = 2 * time.Second
	retryPause = 200 * time.Millisecond
)

// InProcess reports whether JetStream has rejected a message because its id is in process.
func InProcess(err error) bool {
	api, ok := errors.AsType[*jetstream.APIError](err)
	return ok && api.ErrorCode == codeInProcess
}

// Settle takes the result err of a publish that began at sent. It calls publish again for as long as
// the id is in process, and returns the final result.
//
// An id that stays in process is replaced. Every publisher derives the same replacement, so the
// stream still drops their repeats. It stores the message twice if the first copy was only slow.
func Settle(ctx context.Context, id string, sent time.Time, err error, publish func(id string) error) error {
	for InProcess(err) {
		if time.Since(sent) < patience && !ctxtime.Sleep(ctx, retryPause) {
			return err
		}

		// Always try the old id once more: err may be older than the wait for another message.
		err = publish(id)
		if InProcess(err) && time.Since(sent) >= patience {
			id, sent = id+"+", time.Now()
			err = publish(id)
		}
	}
	return err
}
