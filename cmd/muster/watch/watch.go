// Package watch implements `muster watch`, which shows the changes of an app, a rollout, a hive, a
// service or a rack as they happen. Start with [Command].
//
// The rack, hive and rollout commands request the object's status whenever its key in a NATS KV
// bucket changes. They also request it periodically, because a KV watch can stop delivering updates
// without an error.
package watch

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/internal/resend"
	"muster/internal/server/users"
	"muster/runtime"
	"muster/wire"
)

// Command holds the subcommands of `muster watch`.
type Command struct {
	Rack    rack    `cmd:"" help:"Show a rack's progress until it has joined or failed. Exit codes: 0 joined, 4 failed, 5 no reply, 130 interrupted."`
	Hive    hive    `cmd:"" help:"Show the declared and reported state of a hive's agents as they change, until interrupted."`
	Service service `cmd:"" help:"Show a service's backends, or why they are unknown, as they change, until interrupted."`
	App     app     `cmd:"" help:"Show an app's progress until its newest version is good or has failed. Exit codes: 0 good, 4 failed or paused, 3 no such app, 5 no reply, 130 interrupted."`
	Rollout rollout `cmd:"" help:"Show a rollout's progress until it ends or halts. Exit codes: 0 done, 4 halted, rolled back, cancelled or superseded, 3 no such rollout, 5 no reply, 130 interrupted."`
}

// pollInterval is the time between status requests while the key does not change. Polling covers a
// broken KV watch, and statuses that change with time alone, as when a hive stops reporting.
const pollInterval = 2 * time.Second

const (
	maxListed      = 3 // the most machines that the notes name per kind of problem
	maxFailedPolls = 5 // consecutive failed status requests after which a command exits
)

// validateName returns a usage error if name is invalid. kind is the type of object, such as "rack".
func validateName(kind, name string) error {
	if wire.ValidName(name) {
		return nil
	}
	return cli.Exit(cli.Usage, fmt.Errorf("the %s's name must match %s", kind, wire.NamePattern))
}

// watchKey connects to NATS and watches a key in the background. It calls onUpdate with an
// observation of the key at the start, after each change, and when the key becomes unreadable. stop
// ends the watch, waits for onUpdate to return and closes the connection.
func watchKey(ctx context.Context, c connection.Flags, bucket, key string, onUpdate func(runtime.Observation)) (bus *runtime.Bus, stop func(), err error) {
	bus, err = runtime.Connect(runtime.Options{Name: users.WatchConnection, Dial: c.Dial, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, nil, connection.DialFailed(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() { bus.Follow(ctx, bucket, key, onUpdate) })
	return bus, func() {
		cancel()
		watching.Wait()
		connection.CloseBus(bus, time.Second) //nolint:errcheck // no writes are pending
	}, nil
}

// pollOnChange calls poll immediately, after each change of the key, and after pollInterval without
// a change. If poll reports done, or ctx ends during the call, pollOnChange returns poll's error;
// if ctx ends between calls, it returns nil. Any other error from poll is printed to standard
// error, and polling continues.
func pollOnChange(ctx context.Context, c connection.Flags, std cli.Streams, bucket, key string, poll func(context.Context, *runtime.Bus) (done bool, err error)) error {
	changed := make(chan struct{}, 1)
	bus, stop, err := watchKey(ctx, c, bucket, key, func(runtime.Observation) {
		select {
		case changed <- struct{}{}:
		default:
		}
	})
	if err != nil {
		return err
	}
	defer stop()
	lastError := ""
	for {
		pollCtx, cancel := context.WithTimeout(resend.Allow(ctx, "watch"), 5*time.Second) // poll only reads
		done, err := poll(pollCtx, bus)
		cancel()
		if done || ctx.Err() != nil {
			return err
		}
		if err == nil {
			lastError = ""
		} else if lastError != err.Error() { // print a repeated error only once
			lastError = err.Error()
			fmt.Fprintln(std.Err, "muster:", lastError)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(pollInterval):
		}
	}
}
