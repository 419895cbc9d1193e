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

// Put writes value to a key of a key-value bucket unconditionally. It is meant for keys with a
// single writer. The key expires ttl after the last Put; a ttl below one second means no expiry.
// Put publishes directly to the bucket's stream, because the KV API of nats.go cannot set a TTL
// when it updates a key.
func (l *Link) Put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration) error {
	return l.put(ctx, bucket, key, value, ttl, nats.Header{}, new(uint64))
}

// PutAfter is like [Link.Put], but detects a changed or expired key. *last is the revision of the caller's
// previous write. If the key is at a different revision, the value is written anyway and
// overwritten is true. On success, *last is set to the new revision.
func (l *Link) PutAfter(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, last *uint64) (overwritten bool, err error) {
	err = l.put(ctx, bucket, key, value, ttl, nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(*last, 10)}}, last)
	if e := server.APIError(err); e == nil || server.RejectionOf(e) != server.Conflict {
		return false, err
	}
	return true, l.put(ctx, bucket, key, value, ttl, nats.Header{}, last)
}

// put publishes one write with the given headers and stores the new revision in *revision.
func (l *Link) put(ctx context.Context, bucket, key string, value []byte, ttl time.Duration, header nats.Header, revision *uint64) error {
	if !l.NC.IsConnected() {
		return server.NotConnected()
	}
	if e := l.Outdated(); e != nil { // the NATS server is too old for Muster
		return e
	}
	msg := &nats.Msg{Subject: wire.KeySubject(bucket, key), Data: value, Header: header}
	if ttl >= time.Second {
		header.Set(jetstream.MsgTTLHeader, server.TTL(ttl))
	}
	reply, err := l.NC.RequestMsgWithContext(ctx, msg)
	if errors.Is(err, nats.ErrNoResponders) {
		return wire.Errorf(wire.Unavailable, "bucket %s is missing, or JetStream is unavailable", bucket).With("reason", wire.BucketMissing)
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
	l.mu.Lock()
	defer l.mu.Unlock()
	l.crowd.observe(ack.Seq, time.Now())
	return nil
}
