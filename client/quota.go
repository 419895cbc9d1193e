package client

import (
	"context"

	"muster/wire"
)

// Quota sets the size up to which a custom function's bucket may grow. A quota below the space that
// the bucket has reserved fails with [wire.FunctionRunning] while the function has a replica.
func (c RegistryCalls) Quota(ctx context.Context, function string, quota wire.SetQuota) (*wire.Quota, error) {
	return call[wire.Quota](ctx, c.f, "quota", quota, function)
}
