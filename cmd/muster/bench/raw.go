package bench

import (
	"context"
	"fmt"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/wire"
)

// This file implements the baseline workloads that write directly to a NATS KV bucket, without
// Muster.

// createSourcingStream creates a stream that copies every write to sourcedBucket. The stream is
// configured like MUSTER_EVENTS. Updates to sourcedBucket then show what a raw write costs when
// every change is also stored as an event.
func (b *benchmark) createSourcingStream(ctx context.Context) error {
	s, err := b.js.Stream(ctx, wire.StreamEvents)
	if err != nil {
		return cli.Exit(cli.Unavailable, fmt.Errorf("open stream %s (is muster serve running?): %w", wire.StreamEvents, err))
	}
	cfg := s.CachedInfo().Config
	cfg.Name, cfg.Description = sourcingStream, "muster bench; may be deleted"
	cfg.Sources = []*jetstream.StreamSource{{
		Name: wire.BucketStream(sourcedBucket),
		SubjectTransforms: []jetstream.SubjectTransformConfig{{
			Source: wire.BucketSubjects(sourcedBucket), Destination: sourcingSubjects,
		}},
	}}
	if cfg.RePublish != nil {
		cfg.RePublish = &jetstream.RePublish{Source: sourcingSubjects, Destination: sourcingSubjects}
	}
	if _, err := b.js.CreateOrUpdateStream(ctx, cfg); err != nil {
		return fmt.Errorf("create stream %s: %w", sourcingStream, err)
	}
	return nil
}

// newRawUpdater creates a bucket with the same configuration as wire.BucketWanted. It returns a
// workload function that makes one compare-and-set update of the key that belongs to caller i. That
// function ignores n and returns a nil message.
func (b *benchmark) newRawUpdater(ctx context.Context, bucket string) (func(i, n int) (*nats.Msg, error), error) {
	s, err := b.js.Stream(ctx, wire.BucketStream(wire.BucketWanted))
	if err != nil {
		return nil, cli.Exit(cli.Unavailable, fmt.Errorf("open bucket %s (is muster serve running?): %w", wire.BucketWanted, err))
	}
	cfg := s.CachedInfo().Config
	cfg.Name, cfg.Subjects, cfg.Description = wire.BucketStream(bucket), []string{wire.BucketSubjects(bucket)}, "muster bench; may be deleted"
	if _, err := b.js.CreateOrUpdateStream(ctx, cfg); err != nil {
		return nil, fmt.Errorf("create bucket %s: %w", bucket, err)
	}
	kvs := make([]jetstream.KeyValue, numConns)
	for i, nc := range b.conns {
		connJS, err := jetstream.New(nc)
		if err != nil {
			return nil, err
		}
		if kvs[i], err = connJS.KeyValue(ctx, bucket); err != nil {
			return nil, err
		}
	}
	revisions := make([]uint64, b.Callers)
	value := []byte(`{"agents":{"one":{"state":"paused"}}}`)
	return func(i, _ int) (*nats.Msg, error) {
		kv, key := kvs[i%numConns], b.prefix+"-"+strconv.Itoa(i)
		rev, err := kv.Update(ctx, key, value, revisions[i])
		for range rawRetries { // a cluster may reject an update while the previous one is still in flight
			if err == nil {
				break
			}
			if e, readErr := kv.Get(ctx, key); readErr == nil {
				rev, err = kv.Update(ctx, key, value, e.Revision())
			}
		}
		if err == nil {
			revisions[i] = rev
		}
		return nil, err
	}, nil
}

// rawRetries is how many times a failed update is retried with the key's current revision.
const rawRetries = 3
