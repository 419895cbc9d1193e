package runtime

import (
	"context"
	"errors"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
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
	if err := b.account.Provision(ctx, spec.Custom(function, custom.Grants{}).Buckets[0].Bucket, withBucket); err != nil {
		return err
	}
	for _, queue := range []string{function, custom.Jobs(function)} {
		config := trigger.ConsumerConfig(queue)
		_, err := b.link.JS.Consumer(ctx, wire.StreamTriggers, config.Durable)
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			_, err = b.link.JS.CreateConsumer(ctx, wire.StreamTriggers, config)
		}
		if err != nil && !errors.Is(err, jetstream.ErrConsumerExists) {
			return server.AsUnavailable("consumer "+config.Durable, err)
		}
	}
	return nil
}

// DeleteConsumers deletes the trigger consumers of a custom function. Its triggers then become
// unroutable.
func (b *Bus) DeleteConsumers(ctx context.Context, function string) error {
	written.Mark(ctx)
	for _, queue := range []string{function, custom.Jobs(function)} {
		durable := wire.DurableTriggers(queue)
		if err := b.link.JS.DeleteConsumer(ctx, wire.StreamTriggers, durable); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return server.AsUnavailable("consumer "+durable, err)
		}
	}
	return nil
}
