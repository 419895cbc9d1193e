package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/internal/written"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the JetStream operations that only custom functions and their registry need.

// The quotas of a custom function's new streams, in bytes, if the storage's size is unknown.
const customBucketBytes, customEventsBytes = 500 << 20, 100 << 20

// Provision creates the events stream of a custom function's bucket, unless it exists. If
// withBucket is true, it first does the same for the bucket, which then reserves its whole quota.
func (a *Account) Provision(ctx context.Context, bucket spec.BucketSpec, withBucket bool) error {
	var create streamCreator
	if withBucket {
		create = a.createStream
	}
	return a.provision(ctx, bucket, create)
}

// ProvisionSmall is like [Account.Provision] with a bucket, for a function whose streams the caller
// grows on demand. New streams reserve only a small part of their quotas.
func (a *Account) ProvisionSmall(ctx context.Context, bucket spec.BucketSpec) error {
	return a.provision(ctx, bucket, a.createSmall)
}

type streamCreator func(context.Context, jetstream.StreamConfig) (jetstream.Stream, error)

// provision creates a missing bucket with createBucket, unless that is nil. A missing events stream
// begins small if the bucket did.
func (a *Account) provision(ctx context.Context, bucket spec.BucketSpec, createBucket streamCreator) error {
	records, events := bucketConfig(bucket, a.replicas), streamConfig(bucket.EventStream(), a.replicas)
	records.MaxBytes, events.MaxBytes = customBucketBytes, customEventsBytes
	stream, err := a.ensureStream(ctx, records, createBucket)
	if err != nil {
		return err
	}
	createEvents := a.createStream
	if reserve.QuotaMetadata(stream.CachedInfo().Config) != nil {
		createEvents = a.createSmall
	}
	_, err = a.ensureStream(ctx, events, createEvents)
	return err
}

func (a *Account) ensureStream(ctx context.Context, config jetstream.StreamConfig, create streamCreator) (jetstream.Stream, error) {
	stream, err := a.link.JS.Stream(ctx, config.Name)
	if errors.Is(err, jetstream.ErrStreamNotFound) && create != nil {
		stream, err = create(ctx, config)
	}
	if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another process created it concurrently
		stream, err = a.link.JS.Stream(ctx, config.Name)
	}
	if _, isFinal := errors.AsType[*wire.Error](err); err != nil && !isFinal {
		return nil, server.AsUnavailable("stream "+config.Name, err)
	}
	return stream, err
}

// createSmall creates a stream of a custom function with a small limit. Its quota is its share of the
// storage, or the limit in config if the storage's size is unknown.
func (a *Account) createSmall(ctx context.Context, config jetstream.StreamConfig) (jetstream.Stream, error) {
	storage, _, err := a.storagePerReplica(ctx, config)
	if err != nil {
		return nil, err
	}
	quota, first := config.MaxBytes, int64(reserve.FirstBucketLimit)
	if storage > 0 {
		quota = reserve.Share(config.Name, storage)
	}
	if custom.IsEventStream(config.Name) {
		first = reserve.FirstEventsLimit
	}
	config.MaxBytes = min(first, quota)
	reserve.SetQuota(&config, quota)
	return a.link.MakeStream(ctx, config)
}

// Storage returns how many bytes the servers and the account can store in each copy of a stream, or 0
// if that is unknown, and how many of them all streams have reserved. The NATS user must have
// permission to create the named stream.
func (a *Account) Storage(ctx context.Context, stream string) (storage, reserved int64, err error) {
	storage, reserved, err = a.storagePerReplica(ctx, jetstream.StreamConfig{Name: stream, Replicas: max(a.replicas, 1)})
	if err != nil {
		return 0, 0, server.AsUnavailable("the storage's size", err)
	}
	return storage, reserved, nil
}

// Resize sets the limit and the quota of a custom function's stream, in bytes. JetStream discards the
// oldest messages that exceed the limit, and the other settings become those of info again.
func (a *Account) Resize(ctx context.Context, info *jetstream.StreamInfo, limit, quota int64) error {
	config := info.Config
	config.MaxBytes = limit
	reserve.SetQuota(&config, quota)
	written.Mark(ctx)
	if _, err := a.link.JS.UpdateStream(ctx, config); err != nil {
		return server.AsUnavailable("stream "+config.Name, err)
	}
	return nil
}

// Permits reports whether the NATS user may publish to a subject. It returns true if the server does
// not say.
func (a *Account) Permits(ctx context.Context, subject string) bool {
	return a.permissions(ctx).Covers(subject)
}

// Metadata returns that of the bucket's stream at the last successful poll. The caller must not change it.
func (k *Bucket) Metadata() map[string]string { return k.state.Load().metadata }

// Purge removes the revisions up to last of the keys that match filter. It writes no marker.
func (k *Bucket) Purge(ctx context.Context, filter string, last uint64) error {
	body := fmt.Appendf(nil, `{"filter":%q,"seq":%d}`, wire.KeySubject(k.spec.Name, filter), last+1)
	var reply server.Ack
	written.Mark(ctx)
	if err := k.account.link.Ask(ctx, wire.APIPurge(k.stream), body, &reply); err != nil || reply.Error == nil {
		return err
	}
	return fmt.Errorf("purge %s of bucket %s: %w", filter, k.spec.Name, reply.Error)
}

// Revisions returns how many revisions the bucket holds of each key that matches filter.
func (k *Bucket) Revisions(ctx context.Context, filter string) (map[string]uint64, error) {
	var info *jetstream.StreamInfo
	s, err := k.account.link.JS.Stream(ctx, k.stream)
	if err == nil {
		info, err = s.Info(ctx, jetstream.WithSubjectFilter(wire.KeySubject(k.spec.Name, filter)))
	}
	if err != nil {
		return nil, server.AsUnavailable("bucket "+k.spec.Name, err)
	}
	counts := make(map[string]uint64, len(info.State.Subjects))
	for subject, n := range info.State.Subjects {
		counts[wire.SubjectKey(k.spec.Name, subject)] = n
	}
	return counts, nil
}

// Info returns the configuration and state of any stream. The result is nil if there is no such
// stream.
func (a *Account) Info(ctx context.Context, stream string) (*jetstream.StreamInfo, error) {
	s, err := a.link.JS.Stream(ctx, stream)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return nil, nil //nolint:nilnil // see above
	case err != nil:
		return nil, server.AsUnavailable("stream "+stream, err)
	case s.CachedInfo().Cluster != nil && s.CachedInfo().Cluster.Leader == "":
		return nil, wire.Errorf(wire.Unavailable, "stream %s has no leader", stream).With("reason", wire.JetStreamUnavailable)
	}
	return s.CachedInfo(), nil
}

// Next reads from any stream the first message that matches subject and has a sequence above after.
// Its Revision is 0 if there is none, and its Key is the last token of its subject.
func (a *Account) Next(ctx context.Context, stream, subject string, after uint64) (store.Revision, error) {
	body, err := json.Marshal(server.GetRequest{NextFor: subject, Seq: after + 1})
	if err != nil {
		return store.Revision{}, fmt.Errorf("encode message get: %w", err)
	}
	var got server.GetReply
	msg, err := a.link.Requests.Request(ctx, &nats.Msg{Subject: wire.APIMessageGet(stream), Data: body})
	if err == nil {
		err = json.Unmarshal(msg.Data, &got)
	}
	switch {
	case err != nil:
		return store.Revision{}, server.AsUnavailable("stream "+stream, err)
	case got.Error == nil:
		return revisionOf(&got, got.Message.Subject[strings.LastIndexByte(got.Message.Subject, '.')+1:])
	case got.Error.ErrorCode == server.CodeNoMessage:
		return store.Revision{}, nil
	}
	return store.Revision{}, server.AsUnavailable("stream "+stream, got.Error)
}
