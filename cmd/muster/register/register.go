// Package register implements `muster register`, which adds any program to Muster's service
// discovery. It registers an address as a backend of a service for as long as a health check
// passes, and can run the program as its child. Start with [Command].
package register

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/url"
	"sync"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/runtime/lease"
	"muster/wire"
)

const (
	// minCheckInterval is the lowest value of --check-every.
	minCheckInterval = 100 * time.Millisecond

	// The lease's TTL is three check intervals, clamped to these bounds.
	minTTL = 3 * time.Second
	maxTTL = 30 * time.Second
)

// Command holds the arguments and flags of `muster register`.
type Command struct {
	connection.Flags
	Service    string        `arg:"" help:"Name of the service."`
	Backend    string        `arg:"" help:"Name of this backend, unique within the service."`
	Command    []string      `arg:"" name:"cmd" optional:"" help:"The program to run and its arguments, after --."`
	Address    string        `required:"" placeholder:"ADDR" help:"Address at which clients reach the backend, as host:port."`
	CheckHTTP  string        `name:"check-http" xor:"check" placeholder:"URL" help:"Health check: stay registered while a GET of this URL returns a 2xx status."`
	Check      string        `xor:"check" placeholder:"CMD" help:"Health check: stay registered while this shell command succeeds."`
	CheckEvery time.Duration `default:"5s" placeholder:"DURATION" help:"Interval between health checks, and roughly their timeout (default ${default})."`
	Drain      time.Duration `default:"6s" placeholder:"DURATION" help:"On SIGTERM, how long the command keeps serving after it is deregistered (default ${default}, just over the DNS TTL)."`
}

// Daemon implements [cli.Daemon], so that the command keeps running if its standard output fails.
func (Command) Daemon() {}

// Help is printed by muster register --help.
func (Command) Help() string {
	return `The command starts even if NATS is unavailable. On SIGTERM the backend is deregistered, and the signal is passed on after --drain; a second one is passed on at once. muster register exits with the command's exit code: 128+n after a signal, 127 if it cannot be started. Without a command, muster register runs until it is stopped.

    muster register web w1 --address 10.0.0.5:8080 -- ./server --port 8080`
}

func (c Command) validate() error {
	if err := cmp.Or(wire.CheckName("service", c.Service), wire.CheckName("backend", c.Backend), machine.CheckAddress("--address", c.Address)); err != nil {
		return errors.New(wire.AsError(err).Message)
	}
	if err := machine.CheckReachable("--address", c.Address); err != nil { // rejects addresses such as 0.0.0.0:80
		return errors.New(wire.AsError(err).Message)
	}
	if u, err := url.Parse(c.CheckHTTP); c.CheckHTTP != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		return errors.New("--check-http must be a URL such as http://127.0.0.1:8080/healthz")
	}
	if c.CheckEvery < minCheckInterval || c.CheckEvery > time.Hour {
		return errors.New("--check-every must be 100ms to 1h")
	}
	if c.Drain < 0 || c.Drain > 10*time.Minute {
		return errors.New("--drain must be 0s to 10m")
	}
	return nil
}

// Run keeps the backend registered while its health check passes. With a child program, it returns
// when the program exits. Without one, it returns when ctx is done, or when the initial
// registration is rejected for a reason that only an operator can fix.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if err := c.validate(); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	log := cli.Log(std.Err).With("backend", c.Backend)
	bus, err := runtime.Connect(runtime.Options{Name: "muster register " + c.Service + " " + c.Backend, Dial: c.DialToAsk, Log: log})
	if err != nil {
		return err
	}
	defer connection.CloseBus(bus, time.Second) //nolint:errcheck // no messages are pending
	renewer := lease.Register(bus.Conn(), c.Backend, lease.Options{TTL: min(max(3*c.CheckEvery, minTTL), maxTTL), Log: log})
	defer renewer.Leave() // only stops renewing; the function that startChecking returns deregisters
	if len(c.Command) > 0 {
		return runChild(ctx, c.Command, func() func() time.Duration { return c.startChecking(renewer, log) })
	}
	defer c.startChecking(renewer, log)()
	select {
	case <-ctx.Done():
		return nil
	case err := <-renewer.Rejected():
		return cli.Exit(cli.Refused, err)
	}
}

// startChecking runs health checks in the background, and keeps the backend registered while they
// pass. The returned function stops the checks, deregisters the backend and returns the drain time:
// how long the program should keep serving before it gets SIGTERM, or 0 if no check ever passed.
// That function may be called repeatedly.
func (c Command) startChecking(renewer *lease.Renewer, log *slog.Logger) (deregister func() time.Duration) {
	ctx, stop := context.WithCancel(context.Background())
	var drain time.Duration
	var checking sync.WaitGroup
	checking.Go(func() {
		c.checkLoop(ctx, log, func(healthy bool) {
			if healthy {
				drain = c.Drain
			}
			renewer.Set(lease.Backend{Service: c.Service, Address: c.Address}, healthy)
		})
	})
	return sync.OnceValue(func() time.Duration {
		stop()
		if err := renewer.Deregister(); err != nil {
			log.Warn("cannot deregister the backend; its lease will expire", "cause", err)
		}
		checking.Wait()
		return drain
	})
}
