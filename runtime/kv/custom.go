package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/written"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the JetStream operations that only custom functions and their registry need.

// The byte limits of a custom function's new streams if the storage's size is unknown. JetStream
// reserves them, so they also limit the number of functions.
const customBucketBytes, customEventsBytes = 500 << 20, 100 << 20

// Provision creates the events stream of a custom function's bucket, unless it exists. If
// withBucket is true, it first does the same for the bucket.
func (a *Account) Provision(ctx context.Context, bucket spec.BucketSpec, withBucket bool) error {
	records, events := bucketConfig(bucket, a.replicas), streamConfig(bucket.EventStream(), a.replicas)
	records.MaxBytes, events.MaxBytes = customBucketBytes, customEventsBytes
	for _, s := range []struct {
		config jetstream.StreamConfig
		create bool
	}{{records, withBucket}, {events, true}} {
		_, err := a.link.JS.Stream(ctx, s.config.Name)
		if errors.Is(err, jetstream.ErrStreamNotFound) && s.create {
			_, err = a.createStream(ctx, s.config)
		}
		if err != nil && !errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) {
			return server.AsUnavailable("stream "+s.config.Name, err)
		}
	}
	return nil
}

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
