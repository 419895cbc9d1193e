package link

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/wire"
)

// Put stores a value under a key that has one writer, whatever it held. With a ttl the key is gone that long after the
// last Put; a KV update would make it stay for ever. Less than 1 s counts as none.
func (l *Link) Put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration) error {
	return l.put(ctx, bucket, key, value, ttl, nats.Header{}, new(uint64))
}

// PutAfter is Put that tells whether the key was at another revision than last, where it notes the new one.
func (l *Link) PutAfter(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, last *uint64) (overwritten bool, err error) {
	err = l.put(ctx, bucket, key, value, ttl, nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(*last, 10)}}, last)
	if e := server.APIError(err); e == nil || server.RejectionOf(e) != server.Conflict {
		return false, err
	}
	return true, l.put(ctx, bucket, key, value, ttl, nats.Header{}, last)
}

func (l *Link) put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, header nats.Header, revision *uint64) error {
	if !l.NC.IsConnected() {
		return server.NotConnected()
	}
	if e := l.Outdated(); e != nil {
		return e
	}
	msg := &nats.Msg{Subject: wire.KeySubject(bucket, key), Data: value, Header: header}
	if ttl >= time.Second {
		header.Set(jetstream.MsgTTLHeader, server.TTL(ttl))
	}
	reply, err := l.NC.RequestMsgWithContext(ctx, msg)
	if errors.Is(err, nats.ErrNoResponders) {
		return wire.Errorf(wire.Unavailable, "bucket %s is missing, or JetStream is away", bucket).With("reason", wire.BucketMissing)
	}
	if err != nil {
		return fmt.Errorf("put %s in %s: %w", key, bucket, err)
	}
	var ack server.Ack
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		return fmt.Errorf("put %s in %s: decode ack: %w", key, bucket, err)
	}
	if ack.Error != nil {
		return fmt.Errorf("put %s in %s: %w", key, bucket, ack.Error)
	}
	*revision = ack.Seq
	return nil
}
