package watch

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/ship"
	"muster/internal/resend"
	"muster/internal/server/users"
	"muster/runtime/ask"
)

// app is the command `muster watch app`.
type app struct {
	connection.Flags
	Name string `arg:"" help:"Name of the app."`
}

// Run displays progress until the app has settled. It returns nil unless the newest version has failed
// or the app is paused.
func (c app) Run(ctx context.Context, std cli.Streams) error {
	if err := validateName("app", c.Name); err != nil {
		return err
	}
	// A reader may not request the output of a failed run, and is shown the rest.
	ignoreDenials := nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {})
	nc, err := c.DialToAsk(nats.Name(users.WatchConnection), nats.Timeout(2*time.Second), nats.MaxReconnects(-1), ignoreDenials)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer nc.Close()
	follower := ship.Follower{Out: std.Out, App: c.Name, Request: func(ctx context.Context, subject string, body, reply any) error {
		return ask.Send(resend.Allow(ctx, "watch"), nc, subject, nil, body, reply) // it only reads
	}}
	return follower.Run(ctx)
}
