package secret

import (
	"context"
	"time"

	"muster/internal/custom"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file reads secrets for the parts of a node that run in the same process.

// Newest returns a function that reads the newest value of any secret, for the fetches of hosted functions.
func Newest(deps Deps) func(ctx context.Context, name string) ([]byte, error) {
	f := &function{bucket: deps.Bus.Bucket(spec.Secrets), sealing: sealing{key: deps.Key}}
	return func(ctx context.Context, name string) ([]byte, error) {
		_, value, err := f.newest(ctx, name)
		return value, err
	}
}

func (f *function) newest(ctx context.Context, name string) (*record, []byte, error) {
	stored, err := store.Read(ctx, f.bucket, name)
	if err != nil {
		return nil, nil, err
	}
	secret, err := codec.Decode(stored.Value)
	if stored.Absent() || err != nil {
		return nil, nil, wire.Errorf(wire.SecretNotFound, "secret %s is not set, or is unreadable; run: muster secret set %[1]s", name)
	}
	value, err := f.value(ctx, name, secret.Newest)
	return secret, value, err
}

// rotationGrace is how long a webhook's previous secret stays valid after a new one is set.
const rotationGrace = time.Hour

// WebhookKeys returns a function that reads the values with which a webhook's deliveries may be signed.
// It is for the ingress, and it reads only the secrets of webhooks. Its
// error is [wire.SecretNotFound] if there is no such value.
func WebhookKeys(deps Deps) func(ctx context.Context, name string) ([][]byte, error) {
	f := &function{bucket: deps.Bus.Bucket(spec.Secrets), sealing: sealing{key: deps.Key}}
	return func(ctx context.Context, name string) (values [][]byte, err error) {
		if err := custom.CheckWebhookSecret(name); err != nil {
			return nil, wire.Invalid("secret", "%v", err)
		}
		secret, newest, err := f.newest(ctx, name)
		if err != nil {
			return nil, err
		}
		values = append(values, newest)
		if n := len(secret.Versions); n > 1 && f.bucket.Now().Sub(secret.Versions[n-1].Set) < rotationGrace {
			previous, err := f.value(ctx, name, secret.Versions[n-2].ID)
			if err == nil {
				values = append(values, previous)
			} else if wire.AsError(err).Code != wire.SecretNotFound {
				return nil, err
			}
		}
		return values, nil
	}
}
