package runtime

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/health"
	"muster/internal/reserve"
	"muster/internal/written"
	"muster/runtime/kv"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// StreamInfo is the result of [kv.Account.Info].
type StreamInfo = jetstream.StreamInfo

// Account returns the process's JetStream account.
func (b *Bus) Account() *kv.Account { return b.account }

// Provision creates the events stream and the trigger consumers of a custom function, unless they
// exist. It creates the function's bucket only if withBucket is true.
func (b *Bus) Provision(ctx context.Context, function string, withBucket bool) error {
	if withBucket { // the registry can delete a consumer again, but not a stream
		if err := b.ensureConsumers(ctx, function); err != nil {
			return err
		}
		return b.account.Provision(ctx, customBucket(function), true)
	}

	if err := b.account.Provision(ctx, customBucket(function), false); err != nil {
		return err
	}
	return b.ensureConsumers(ctx, function)
}

// ProvisionSmall is like [Bus.Provision] with a bucket, for a function whose streams the caller grows on
// demand. It creates nothing for a function that does not fit.
func (b *Bus) ProvisionSmall(ctx context.Context, function string) error {
	if err := b.checkStorage(ctx, function); err != nil {
		return err
	}
	if err := b.ensureConsumers(ctx, function); err != nil {
		return err
	}
	return b.account.ProvisionSmall(ctx, customBucket(function))
}

func customBucket(function string) BucketSpec {
	return spec.Custom(function, custom.Grants{}).Buckets[0].Bucket
}

// checkStorage refuses a function that has no bucket, if the storage has no space for one.
func (b *Bus) checkStorage(ctx context.Context, function string) error {
	stream := wire.BucketStream(custom.Bucket(function))
	bucket, err := b.account.Info(ctx, stream)
	if err != nil || bucket != nil {
		return err
	}

	storage, reserved, err := b.account.Storage(ctx, stream)
	if err != nil || storage == 0 || reserve.Admits(storage, reserved) {
		return err
	}

	// Another node may just have given the remaining space to the same function.
	bucket, err = b.account.Info(ctx, stream)
	if err != nil || bucket != nil {
		return err
	}
	return reserve.Refusal(fmt.Sprintf("streams have reserved %s of %s; raise --max-file-store, or remove a function with its data",
		health.FormatBytes(reserved), health.FormatBytes(storage)))
}

// ensureConsumers creates the missing trigger consumers of a function, or none if they do not all fit.
// Only an attempt shows that, because clients cannot read the server's default limit.
func (b *Bus) ensureConsumers(ctx context.Context, function string) error {
	var created []string

	// The first is checked again, because the second may have taken its place after a concurrent refusal.
	for _, queue := range []string{function, custom.Jobs(function), function} {
		config := trigger.ConsumerConfig(queue)
		_, err := b.link.JS.Consumer(ctx, wire.StreamTriggers, config.Durable)
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			_, err = b.link.JS.CreateConsumer(ctx, wire.StreamTriggers, config)
			if err == nil {
				created = append(created, queue)
			}
		}

		switch {
		case errors.Is(err, jetstream.ErrMaximumConsumersLimit):
			if err := b.deleteConsumers(ctx, created...); err != nil {
				return err
			}
			return reserve.Refusal(tooManyConsumers)
		case err != nil && !errors.Is(err, jetstream.ErrConsumerExists):
			return server.AsUnavailable("consumer "+config.Durable, err)
		}
	}
	return nil
}

const tooManyConsumers = "each needs two consumers of the stream " + wire.StreamTriggers + ", which is at its limit; " +
	"remove a function, or raise the limit: nats stream edit " + wire.StreamTriggers + " --max-consumers N"

// DeleteConsumers deletes the trigger consumers of a custom function. Its triggers then become
// unroutable.
func (b *Bus) DeleteConsumers(ctx context.Context, function string) error {
	written.Mark(ctx)
	return b.deleteConsumers(ctx, function, custom.Jobs(function))
}

func (b *Bus) deleteConsumers(ctx context.Context, queues ...string) error {
	for _, queue := range queues {
		durable := wire.DurableTriggers(queue)
		if err := b.link.JS.DeleteConsumer(ctx, wire.StreamTriggers, durable); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return server.AsUnavailable("consumer "+durable, err)
		}
	}
	return nil
}
