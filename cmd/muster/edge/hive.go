// Package edge implements the commands that run on managed machines. Start with [Hive] and [Sled].
package edge

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/hive"
	"muster/internal/hostname"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/runtime"
	"muster/wire"
)

// Hive is the command `muster hive`. It watches the hive's declaration, reconciles the agents with
// it, and reports their actual state.
type Hive struct {
	connection.Flags
	Enrol enrol.Flags `embed:""`
	Name  string      `emptyok:"" placeholder:"HIVE" help:"Name of this hive, as in its declaration. An enrolled hive needs none. With a token for many hosts, it defaults to the host name."`
	Store string      `placeholder:"DIR" help:"Directory for the hive's user, its cached declaration and, with --run, its agents' directories and logs. Only one hive can use it at a time."`
	hiveFlags
	HTTP cli.Address `name:"http" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default: disabled)."`
}

// hiveFlags configure how a hive manages its agents. `muster hive` shares them with `muster sled
// --hive`, which runs a hive inside a sled's daemon.
type hiveFlags struct {
	Runs         bool           `name:"run" help:"Run each agent as a process on this host, according to its config: command, env, dir, check, service. Requires --store. Anyone who may change this hive's declaration can then run any command on this host."`
	OnChange     string         `placeholder:"CMD" help:"Shell command that reconciles one agent with its declared state. It gets MUSTER_HIVE, MUSTER_AGENT and MUSTER_STATE in its environment, and the config on standard input. It runs for every agent when the hive starts, and then for each agent that changes. A failed command is retried with a backoff of up to 30s. Without this flag or --run, nothing is run, and an agent whose config has a command reports an error."`
	Check        string         `placeholder:"CMD" help:"Shell command that checks whether an agent is in its declared state, with the same environment and input as --on-change. Exit code 0 means passed and 1 means failed; after two failures the agent is reconciled again. Any other code, or a timeout after 10s, is inconclusive."`
	LookEvery    *time.Duration `name:"check-every" aliases:"look-every" placeholder:"DURATION" help:"Interval between health checks of an agent, with --run or --check (default 5s)."`
	Address      string         `placeholder:"HOST" help:"IP address or host name at which clients reach this hive. It completes a service address such as :8080, and agents get it as MUSTER_ADDRESS (default: the local address of the NATS connection)."`
	OfflineStart bool           `help:"If the declaration cannot be read within 3s of startup, apply the copy cached in --store. Agents that have since been destroyed or moved then run again, until the current declaration can be read."`
}

// anySet reports whether any of the flags was given.
func (f hiveFlags) anySet() bool { return f != hiveFlags{} }

// validate returns a usage error for invalid or conflicting flags. store is the value of --store.
func (f hiveFlags) validate(store string) error {
	var problem string
	switch {
	case f.Runs && (f.OnChange != "" || f.Check != ""):
		problem = "--run cannot be combined with --on-change or --check: it reads command and check from each agent's config"
	case f.Runs && store == "":
		problem = "--run needs --store DIR for the agents' directories and logs"
	case f.OfflineStart && store == "":
		problem = "--offline-start needs --store DIR to cache the declaration"
	case f.LookEvery != nil && (*f.LookEvery < 10*time.Millisecond || *f.LookEvery > 24*time.Hour):
		problem = "--check-every must be 10ms to 24h"
	case f.Address != "" && !validHost(f.Address):
		problem = fmt.Sprintf("invalid --address %q: give an IP address or host name that clients can reach, without port or brackets", f.Address)
	default:
		return nil
	}
	return cli.Exit(cli.Usage, errors.New(problem))
}

func validHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified() && !ip.IsMulticast()
	}
	return hostname.Valid(host)
}

// openHive opens a hive, which the caller must run and close. f must have passed validate. store is
// the value of --store. out receives the output of the shell commands that the hive runs.
func (f hiveFlags) openHive(name, store string, bus *runtime.Bus, log *slog.Logger, out io.Writer) (*hive.Hive, error) {
	c := hive.Config{
		Name: name, OnChange: f.OnChange, Check: f.Check, Store: store, Run: f.Runs, OfflineStart: f.OfflineStart,
		Address: f.Address, Version: cli.Release(), Bus: bus, Log: log, Output: out,
	}
	if f.LookEvery != nil {
		c.LookEvery = *f.LookEvery
	}
	return hive.Open(c)
}

// Daemon marks the command as a long-running service. See [cli.Daemon].
func (Hive) Daemon() {}

// Run runs the hive until ctx ends.
func (c Hive) Run(ctx context.Context, std cli.Streams) error {
	if c.Name != "" && !wire.ValidName(c.Name) {
		return cli.Exit(cli.Usage, errors.New("--name must match "+wire.NamePattern))
	}
	if err := c.validate(c.Store); err != nil {
		return err
	}
	id, err := useIdentity(ctx, &c.Flags, &c.Enrol, enrol.Daemon{
		Store: c.Store, Role: role.Role{Kind: role.Hive, Names: []string{c.Name}}, WorksOffline: c.OfflineStart, Log: cli.Log(std.Err),
	})
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	case id != nil:
		c.Name = id.Role.HiveName()
	case c.Name == "":
		return cli.Exit(cli.Usage, errors.New("give the hive a --name, or enrol it with --token and --store"))
	}
	log := cli.Log(std.Err).With("hive", c.Name)
	bus, err := runtime.Connect(runtime.Options{Name: "muster hive " + c.Name, Version: cli.Release(), Dial: c.Dial, Log: log})
	if err != nil {
		return err
	}
	host, err := c.openHive(c.Name, c.Store, bus, log, std.Err)
	if err != nil {
		return errors.Join(err, bus.Close(ctx))
	}
	defer host.Close() //nolint:errcheck // the process is exiting
	if c.HTTP != "" {
		fns := []runtime.Function{hive.Function(c.Name)} // lists the buckets that the readiness checks cover
		h, err := listenHTTP(c.HTTP, prometheus.NewRegistry(), std.Out, func(ctx context.Context) []runtime.Check { return bus.Checks(ctx, fns) })
		if err != nil {
			return errors.Join(err, bus.Close(ctx))
		}
		defer h.Close() //nolint:errcheck // the process is exiting
	}
	go id.RememberNodes(ctx, bus.Conn(), log)
	host.Run(ctx)
	return connection.CloseBus(bus, 5*time.Second)
}

// useIdentity returns the enrolled user of a daemon, or nil, and makes conn connect as that user.
func useIdentity(ctx context.Context, conn *connection.Flags, f *enrol.Flags, d enrol.Daemon) (*enrol.Identity, error) {
	d.OwnCredentials = conn.Context != "" || conn.Creds != ""
	id, err := f.Identity(ctx, d)
	if err == nil && id != nil {
		conn.Context = id.File
	}
	return id, err
}

// listenHTTP serves the readiness checks and the metrics in reg at addr, and prints the URL to out.
// It adds the Go runtime and process metrics to reg.
func listenHTTP(addr cli.Address, reg *prometheus.Registry, out io.Writer, checks func(context.Context) []runtime.Check) (*runtime.HTTP, error) {
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	h, err := runtime.ListenHTTP(string(addr), reg, checks)
	if err == nil {
		fmt.Fprintf(out, "http=http://%s\n", h.Addr)
	}
	return h, err
}
