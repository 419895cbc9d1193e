// Package watch shows what becomes of racks, hives, services and rollouts, as it happens. Start with [Command].
//
// Each watch looks anew whenever it hears of a change, and every two seconds besides, since who hears nothing may be deaf.
package watch

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/runtime"
)

// Command are the commands under `muster watch`.
type Command struct {
	Rack    rack    `cmd:"" help:"Show how far a rack has come, until it has joined or failed. Exit code: 0 joined, 4 failed, 5 nobody answers, 130 interrupted."`
	Hive    hive    `cmd:"" help:"Show what a hive should run beside what it says it runs, as it changes, until interrupted."`
	Service service `cmd:"" help:"Show the backends of a service, or why they are not known, as they change, until interrupted."`
	Rollout rollout `cmd:"" help:"Show how far a rollout has come, until it ends or halts. Exit code: 0 done, 4 halted or returned, 3 no such rollout, 5 nobody answers, 130 interrupted."`
}

// every is how often is looked when nothing is heard: a watch may fall silent, and a report ages.
const every = 2 * time.Second

// follow calls look at once, at every change of a key, and from time to time, until it is done or ctx ends.
func follow(ctx context.Context, c connection.Flags, std cli.Streams, bucket, key string, look func(context.Context, *runtime.Bus) (done bool, err error)) error {
	bus, err := runtime.Connect(runtime.Options{Name: "muster watch", Dial: c.Dial, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return connection.DialFailed(err)
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		bus.Close(end) //nolint:errcheck // nothing was published
	}()
	following, stop := context.WithCancel(ctx)
	changed, ended := make(chan struct{}, 1), make(chan struct{})
	go func() {
		defer close(ended)
		bus.Follow(following, bucket, key, func(runtime.Sight) {
			select {
			case changed <- struct{}{}:
			default:
			}
		})
	}()
	defer func() { stop(); <-ended }()
	said := ""
	for {
		asked, cancel := context.WithTimeout(ctx, 5*time.Second)
		done, err := look(asked, bus)
		cancel()
		if done || ctx.Err() != nil {
			return err
		}
		if err == nil {
			said = ""
		} else if said != err.Error() { // once, however often it is looked
			said = err.Error()
			fmt.Fprintln(std.Err, "muster:", said)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(every):
		}
	}
}
