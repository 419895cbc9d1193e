package function

import (
	"context"
	"fmt"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/internal/health"
	"muster/wire"
)

// quota is the command `muster function quota`.
type quota struct {
	Named
	Size cmdio.ByteSize `arg:"" help:"Size up to which the function's records and timers may grow, such as 2GB."`
	ID   *string        `placeholder:"ID" help:"Idempotency key. A repeat with the same id within 10 minutes is not applied again. The default is a new id."`
}

// Help is printed by muster function quota --help.
func (quota) Help() string {
	return `A quota reserves no storage. It cannot be below what the function stores, and only a stopped function's can be below what it has reserved.`
}

// Run sets the quota.
func (c quota) Run(ctx context.Context, std cli.Streams) error {
	if c.Size == 0 {
		return cmdio.UsageErrorf("the size is empty; check for an unset shell variable")
	}
	client, err := c.open(c.ID)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = ask(ctx, std, c.Named, client, "quota", wire.SetQuota{Bytes: int64(c.Size)}, func(q wire.Quota, _ reply.View, _ []byte) string {
		return fmt.Sprintf("The quota of %s is %s.\n", c.Function, health.FormatBytes(q.Bytes))
	})
	return client.AdviseRetry(err)
}
