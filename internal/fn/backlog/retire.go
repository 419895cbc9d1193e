package backlog

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/internal/fn/letter"
	"muster/internal/fn/pending"
	"muster/internal/msgid"
	"muster/internal/parallel"
	"muster/internal/scan"
	"muster/internal/written"
	"muster/runtime/server"
	"muster/wire"
)

// This file turns the pending keys of a removed function into dead letters, in the steps of a replica: replace
// the key with its letter unless it has changed, publish the letter, and remove the key. A replica that was only
// cut off, or that starts meanwhile, therefore cannot apply work that can also be replayed.

const (
	retireTime    = time.Second // after which one call begins no further batch
	retireAtOnce  = 16
	maxKeyBytes   = 128
	maxKeysOfSend = 2
)

// errChanged means that another writer has replaced a key, or is about to.
var errChanged = errors.New("the key has changed")

// Retire dead-letters pending keys for a moment, and reports whether none is left.
func (b Backlog) Retire(ctx context.Context) (isDone bool, err error) {
	next := b.reader(custom.PendingKeys)
	first, err := next(ctx, 0)
	if err != nil || first.Revision == 0 {
		return err == nil, err
	}
	if err := b.checkPermission(ctx); err != nil {
		return false, err
	}
	if _, err := b.purgeKeys(ctx, custom.LeaseKey, 0); err != nil {
		return false, err
	}

	through := first.Revision - 1
	for began := time.Now(); !isDone && time.Since(began) < retireTime; {
		batch, err := scan.Read(ctx, next, through, through+2*retireAtOnce)
		if err == nil {
			err = parallel.ForEach(len(batch), retireAtOnce, func(i int) error { return b.retireKey(ctx, batch[i]) })
		}
		if errors.Is(err, errChanged) {
			break
		}
		if err != nil {
			return false, err
		}

		isDone = len(batch) == 0
		if !isDone {
			through = batch[len(batch)-1].Revision
		}
	}

	if through >= first.Revision {
		_, err = b.purgeKeys(ctx, custom.PendingKeys, through)
	}
	return isDone, err
}

// retireKey returns nil once the revision r may be purged.
func (b Backlog) retireKey(ctx context.Context, r wire.Revision) error {
	if len(r.Value) == 0 {
		return nil
	}

	// A subject that is too long would close the registry's connection.
	sender := letter.Sender{Function: b.function, Now: b.now, MaxPayload: b.account.Link().NC.MaxPayload}
	w, isReadable := pending.Decode(b.function, r.Value)
	if !isReadable || len(w.Keys) > maxKeysOfSend || len(r.Key) > maxKeyBytes || !plainKey.MatchString(r.Key) {
		return b.publish(ctx, sender.Event(sender.Unreadable(r)))
	}
	if w.Failure != nil && sender.IsOwn(w.Message) {
		return b.publish(ctx, sender.Event(w.Message))
	}

	reason := wire.Errorf(wire.Unavailable, "it was waiting when its function was removed; replay it once the function runs again, if it is still wanted")
	err := b.replaceWithLetter(ctx, r, sender, sender.Dead(w.Message, reason))
	if !errors.Is(err, errChanged) {
		return err
	}

	later, err := b.reader(r.Key)(ctx, r.Revision)
	if err == nil && later.Revision == 0 { // the other write may still fail
		return errChanged
	}
	return err
}

func (b Backlog) replaceWithLetter(ctx context.Context, r wire.Revision, sender letter.Sender, dead core.Message) error {
	value, err := json.Marshal(dead)
	if err != nil || len(value) > b.account.Link().MaxValue() { // no replica stores such a message
		return b.publish(ctx, sender.Event(sender.Unreadable(r)))
	}

	revision, err := b.replace(ctx, r.Key, r.Revision, value)
	if err != nil {
		return err
	}
	if err := b.publish(ctx, sender.Event(dead)); err != nil {
		return err
	}

	// A letter is larger than its message, so a full bucket cannot keep them all until their purge.
	_, err = b.replace(ctx, r.Key, revision, nil)
	return err
}

// replace writes a key on the condition that it is at a revision. A nil value removes the key.
func (b Backlog) replace(ctx context.Context, key string, revision uint64, value []byte) (uint64, error) {
	header := nats.Header{wire.HeaderRollup: {wire.RollupSubject}, jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(revision, 10)}}
	if value == nil {
		header.Set(wire.HeaderKVOperation, wire.KVPurge)
	}

	written.Mark(ctx)
	ack, err := b.account.Link().JS.PublishMsg(ctx, &nats.Msg{Subject: wire.KeySubject(b.bucket, key), Header: header, Data: value})
	if err == nil {
		return ack.Sequence, nil
	}
	if api := server.APIError(err); api != nil && server.RejectionOf(api) == server.Conflict {
		return 0, errChanged
	}
	return 0, asUnavailable(b.stream, err)
}

func (b Backlog) publish(ctx context.Context, msg *nats.Msg) error {
	attempt := func(id string) error {
		msg.Header.Set(nats.MsgIdHdr, id)
		_, err := b.account.Link().JS.PublishMsg(ctx, msg)
		return err
	}

	id, sent := msg.Header.Get(nats.MsgIdHdr), time.Now()
	err := attempt(id)
	return asUnavailable(wire.StreamDead, msgid.Settle(ctx, id, sent, err, attempt))
}
