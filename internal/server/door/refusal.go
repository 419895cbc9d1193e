package door

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/fn/share"
	"muster/wire"
)

// This file tells a publisher that its trigger is refused, or else tells the function's status.

const (
	recordTimeout  = 5 * time.Second
	recordPatience = time.Minute
	maxRecent      = 4096
)

func (d *Door) refuse(queue string, t trigger, e *wire.Error) {
	if t.reply == "" {
		d.noteLoss(queue, e)
		return
	}

	if t.round != "" {
		d.mu.Lock()
		d.broken.add(t.round)
		d.mu.Unlock()
	}
	reply, err := share.Refusal(t.reply, e)
	if err != nil {
		d.log.Error("cannot encode the refusal of a trigger", "cause", err)
		return
	}
	d.reply(reply)
}

// noteLoss records in the background that a trigger was refused without its publisher's knowledge.
func (d *Door) noteLoss(queue string, cause *wire.Error) {
	function := custom.FunctionOf(queue)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lost.has(function) {
		return
	}

	d.lost.add(function)
	d.log.Warn("refused triggers whose publisher awaits no acknowledgement", "function", function, "cause", cause.Message)
	if queue == strays || d.isClosed {
		return
	}
	d.tasks.Go(func() {
		// The outage that has caused the loss usually keeps it from being recorded too.
		err := d.recordLoss(function, cause.Message)
		for began := time.Now(); err != nil && time.Since(began) < recordPatience && ctxtime.Sleep(d.running, time.Second); {
			err = d.recordLoss(function, cause.Message)
		}
		if err != nil {
			d.log.Warn("status will not show the refused triggers", "function", function, "cause", err)
		}
	})
}

func (d *Door) recordLoss(function, cause string) error {
	ctx, cancel := context.WithTimeout(d.running, recordTimeout)
	defer cancel()
	js, err := jetstream.New(d.nc)
	if err != nil {
		return err
	}

	// A publisher must not be able to fill the registry's bucket with invented names.
	_, err = js.Stream(ctx, wire.BucketStream(custom.Bucket(function)))
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	subject := wire.KeySubject(wire.BucketFunctions, custom.LostTriggers.Key(function))
	_, err = js.Publish(ctx, subject, []byte(cause), jetstream.WithMsgTTL(custom.LossLifetime))
	return err
}

// recent is a set that remembers a key for [custom.LossInterval], or until at least maxRecent others
// have followed it.
type recent struct{ newer, older map[string]time.Time }

func (r *recent) add(key string) {
	if r.newer == nil || len(r.newer) >= maxRecent {
		r.newer, r.older = map[string]time.Time{}, r.newer
	}
	r.newer[key] = time.Now()
}

func (r *recent) has(key string) bool {
	return time.Since(r.newer[key]) < custom.LossInterval || time.Since(r.older[key]) < custom.LossInterval
}
