package kv

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"

	"muster/internal/health"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the JetStream operations for a bucket that holds large values which never change.

// ReadChunk returns the value of a key that is written only once, or nil if the key is absent. It
// uses a direct get, which is twice as fast as a read from the leader because the value is not base64.
func (k *Bucket) ReadChunk(ctx context.Context, key string) ([]byte, error) {
	if err := k.awaitUsable(ctx); err != nil {
		return nil, err
	}
	directCtx, cancel := context.WithTimeout(ctx, 4*k.account.link.Timeout())
	defer cancel()
	request := &nats.Msg{Subject: wire.APIDirectGet(k.stream), Data: fmt.Appendf(nil, `{"last_by_subj":%q}`, wire.KeySubject(k.spec.Name, key))}
	if reply, err := k.account.link.NC.RequestMsgWithContext(directCtx, request); err == nil && len(reply.Data) > 0 {
		return reply.Data, nil
	}
	// The server that replied may be behind the leader.
	r, err := store.Read(ctx, k, key)
	if err != nil || r.Absent() {
		return nil, err
	}
	return r.Value, nil
}

// Capacity returns how many bytes the servers and the account can store in each copy of the bucket,
// or 0 if that is unknown. Other streams use the same storage.
func (k *Bucket) Capacity(ctx context.Context) (int64, error) {
	a, copies := k.account, max(k.state.Load().replicas, 1)
	info, err := a.accountInfo(ctx)
	if err != nil {
		return 0, wire.Errorf(wire.Unavailable, "cannot read the account's storage limit").With("reason", wire.JetStreamUnavailable).Because(err)
	}
	capacity := a.capacity.configured
	if capacity == 0 && a.permissions(ctx).Covers(wire.APIStreamCreate(wire.StreamEvents)) {
		if capacity, err = a.measureMaxFileStore(ctx, reservedBytes(nil, info)); err != nil {
			return 0, wire.Errorf(wire.Unavailable, "cannot measure the server's storage limit").With("reason", wire.JetStreamUnavailable).Because(err)
		}
	}
	if limit := health.AccountQuota(info, copies).Limit / int64(copies); limit > 0 && (capacity == 0 || limit < capacity) {
		capacity = limit
	}
	return capacity, nil
}
