// Package register has any program be found. Start with [Command].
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

// A lease lasts three intervals of the check, within these bounds.
const (
	leastEvery = 100 * time.Millisecond
	leastTTL   = 3 * time.Second
	mostTTL    = 30 * time.Second
)

// Command is the command `muster register`.
type Command struct {
	connection.Flags
	Service    string        `arg:"" help:"Name of the service."`
	Backend    string        `arg:"" help:"Name of this backend, one of its own."`
	Command    []string      `arg:"" name:"cmd" optional:"" help:"After --, the program that serves and its arguments."`
	Address    string        `required:"" placeholder:"ADDR" help:"Where clients reach the backend, as host:port."`
	CheckHTTP  string        `name:"check-http" xor:"check" placeholder:"URL" help:"It is a backend while this answers with a status of 2xx."`
	Check      string        `xor:"check" placeholder:"CMD" help:"It is a backend while this shell command succeeds."`
	CheckEvery time.Duration `default:"5s" placeholder:"DURATION" help:"How often to check, and about how long a check may take (default ${default})."`
	Drain      time.Duration `default:"6s" placeholder:"DURATION" help:"On SIGTERM, how long the command keeps serving after it is deregistered (default ${default}, just over the DNS TTL)."`
}

// Daemon says that others rely on it.
func (Command) Daemon() {}

// Help is printed by muster register --help.
func (Command) Help() string {
	return `The command starts even without NATS. On SIGTERM the backend is deregistered, and the signal is passed on after --drain; a second one is passed on at once. The exit code is the command's: 128+n after a signal, 127 if it cannot be started. Without a command it runs until it is stopped.

    muster register web w1 --address 10.0.0.5:8080 -- ./server --port 8080`
}

func (c Command) usable() error {
	if err := cmp.Or(wire.CheckName("service", c.Service), wire.CheckName("backend", c.Backend), machine.CheckAddress("--address", c.Address)); err != nil {
		return errors.New(wire.AsError(err).Message)
	}
	if err := machine.CheckReachable("--address", c.Address); err != nil {
		return errors.New(wire.AsError(err).Message)
	}
	if u, err := url.Parse(c.CheckHTTP); c.CheckHTTP != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		return errors.New("--check-http must be a URL, as http://127.0.0.1:8080/healthz")
	}
	if c.CheckEvery < leastEvery || c.CheckEvery > time.Hour {
		return errors.New("--check-every must be 100ms to 1h")
	}
	if c.Drain < 0 || c.Drain > 10*time.Minute {
		return errors.New("--drain must be 0s to 10m")
	}
	return nil
}

func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if err := c.usable(); err != nil {
		return cli.Exit(cli.Usage, err)
	}
	log := cli.Log(std.Err).With("backend", c.Backend)
	bus, err := runtime.Connect(runtime.Options{Name: "muster register " + c.Service + " " + c.Backend, Dial: c.DialToAsk, Log: log})
	if err != nil {
		return err
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = bus.Close(end) // nothing is left to send
	}()
	k := lease.Register(bus.Conn(), c.Backend, lease.Options{TTL: min(max(3*c.CheckEvery, leastTTL), mostTTL), Log: log})
	defer k.Leave()
	if len(c.Command) > 0 {
		return run(ctx, c.Command, func() func() time.Duration { return c.serve(k, log) })
	}
	defer c.serve(k, log)()
	select {
	case <-ctx.Done():
		return nil
	case err := <-k.Rejected():
		return cli.Exit(cli.Refused, err)
	}
}

// serve has it be a backend while the check holds, until it is taken out. takeOut returns how
// long to drain, which is 0 if the check never passed.
func (c Command) serve(k *lease.Keeper, log *slog.Logger) (takeOut func() time.Duration) {
	ctx, stop := context.WithCancel(context.Background())
	var drain time.Duration
	var checking sync.WaitGroup
	checking.Go(func() {
		c.watch(ctx, log, func(holds bool) {
			if holds {
				drain = c.Drain
			}
			k.Set(lease.Backend{Service: c.Service, Address: c.Address}, holds)
		})
	})
	return sync.OnceValue(func() time.Duration {
		stop()
		if err := k.End(); err != nil {
			log.Warn("the backend was not taken out", "cause", err)
		}
		checking.Wait()
		return drain
	})
}
