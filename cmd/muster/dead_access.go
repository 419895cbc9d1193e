package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/internal/server/role"
	"muster/runtime/trigger"
	"muster/wire"
)

// deadLetters gives `muster dead` access to the dead letters, in their stream or through the registry.
type deadLetters interface {
	List(context.Context, wire.Page) (wire.DeadLetters, error)
	Show(context.Context, uint64) (wire.DeadLetter, error)
	Replay(context.Context, uint64) (wire.DeadLetterRemoved, error)
	Discard(context.Context, uint64) (wire.DeadLetterRemoved, error)
}

// deadRequestTimeout limits a request to the registry, including its retries.
const deadRequestTimeout = 10 * time.Second

// withDeadLetters calls do with the stream, which admins and the role dead may use even if no
// registry runs. For operators and readers, and for anyone whom NATS denies the stream, it calls do
// with the registry's ops. action describes the command for its errors.
func withDeadLetters(ctx context.Context, flags connection.Flags, action string, do func(context.Context, deadLetters) error) error {
	direct, cancelOnDenial := connection.Refusable(ctx)
	nc, err := flags.Dial(nats.Name("muster dead"), cancelOnDenial)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	// The server would log the denial, and list it in the audit.
	if r, err := role.ParseInbox(nc.Opts.InboxPrefix); err == nil && (r.Kind == role.Operator || r.Kind == role.Reader) {
		return withDeadLetterOps(ctx, flags, do)
	}
	js, err := jetstream.New(nc)
	if err != nil {
		return fmt.Errorf("set up JetStream: %w", err)
	}
	err = do(direct, trigger.DeadLetters{JS: js})
	switch e, isWire := errors.AsType[*wire.Error](err); {
	case !isWire:
		return err
	case !e.Retryable():
		return cli.Exit(cli.Refused, errors.New(e.Message))
	case !errors.Is(context.Cause(direct), nats.ErrPermissionViolation):
		return connection.Failed(direct, action, err)
	}
	return withDeadLetterOps(ctx, flags, do)
}

func withDeadLetterOps(ctx context.Context, flags connection.Flags, do func(context.Context, deadLetters) error) error {
	client, err := caller.New(flags, deadRequestTimeout, nil)
	if err != nil {
		return err
	}
	defer client.Close()
	return do(ctx, deadLetterOps{client})
}

// deadLetterOps implements deadLetters with requests to the registry.
type deadLetterOps struct{ client *caller.Client }

func (o deadLetterOps) List(ctx context.Context, page wire.Page) (list wire.DeadLetters, err error) {
	err = o.client.Request(ctx, wire.Subject(wire.Registry, "letters"), page, &list)
	return list, err
}

func (o deadLetterOps) Show(ctx context.Context, n uint64) (wire.DeadLetter, error) {
	return askByNumber[wire.DeadLetter](ctx, o.client, "letter", n)
}

func (o deadLetterOps) Replay(ctx context.Context, n uint64) (wire.DeadLetterRemoved, error) {
	return askByNumber[wire.DeadLetterRemoved](ctx, o.client, "replay", n)
}

func (o deadLetterOps) Discard(ctx context.Context, n uint64) (wire.DeadLetterRemoved, error) {
	return askByNumber[wire.DeadLetterRemoved](ctx, o.client, "discard", n)
}

func askByNumber[Reply any](ctx context.Context, client *caller.Client, op string, n uint64) (reply Reply, err error) {
	err = client.Request(ctx, wire.Subject(wire.Registry, op, strconv.FormatUint(n, 10)), nil, &reply)
	return reply, err
}
