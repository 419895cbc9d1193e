// Package edge runs what runs on the machines that are managed. Start with [Hive] and [Sled].
package edge

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"regexp"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/hive"
	"muster/runtime"
	"muster/wire"
)

// Hive is the command `muster hive`.
type Hive struct {
	connection.Flags
	Name  string `required:"" placeholder:"HIVE" help:"Name of this hive, as in its declaration."`
	Store string `placeholder:"DIR" help:"Where the hive keeps its last declaration, and with --run its agents' folders and logs. One hive at a time can use it."`
	hiveFlags
	HTTP cli.Address `name:"http" placeholder:"ADDR" help:"Where to serve /livez, /readyz and /metrics (default: nowhere)."`
}

// hiveFlags say how a hive treats its agents, alone or in a sled.
type hiveFlags struct {
	Runs         bool           `name:"run" help:"Run each agent as a process of this host, as its config says: command, env, dir, check, service. Needs --store. Whoever may declare for this hive can then run any command here."`
	OnChange     string         `placeholder:"CMD" help:"Shell command that brings one agent to its declared state. It gets MUSTER_HIVE, MUSTER_AGENT and MUSTER_STATE in its environment, and the config on standard input. It is run for each agent when the hive starts, then for each that changes; while it fails it is tried again, with growing pauses up to 30s. Without it or --run nothing is run, and an agent with a command reports an error."`
	Check        string         `placeholder:"CMD" help:"Shell command that tells whether an agent is in its state, with the environment and input of --on-change. Exit code 0: yes. 1: no; after two the agent is brought there again. Anything else, or 10s of silence: cannot tell."`
	LookEvery    *time.Duration `name:"check-every" aliases:"look-every" placeholder:"DURATION" help:"Interval between health checks of an agent, with --run or --check (default 5s)."`
	Address      string         `placeholder:"HOST" help:"IP address or host name at which others reach this hive. It completes a service address such as :8080, and agents get it as MUSTER_ADDRESS (default: the local address towards NATS)."`
	OfflineStart bool           `help:"When no declaration can be seen 3s after the start, carry out the last one kept in --store. What was destroyed or moved meanwhile then runs again, until the true one is seen."`
}

// given tells whether any of the flags was.
func (f hiveFlags) given() bool { return f != hiveFlags{} }

// usable refuses flags that do not go together.
func (f hiveFlags) usable(store string) error {
	var wrong string
	switch {
	case f.Runs && (f.OnChange != "" || f.Check != ""):
		wrong = "--run takes neither --on-change nor --check: it reads command and check from each agent's config"
	case f.Runs && store == "":
		wrong = "--run needs --store DIR, for the agents' folders and logs"
	case f.OfflineStart && store == "":
		wrong = "--offline-start needs --store DIR, to keep the declaration in"
	case f.LookEvery != nil && (*f.LookEvery < 10*time.Millisecond || *f.LookEvery > 24*time.Hour):
		wrong = "--check-every must be 10ms to 24h"
	case f.Address != "" && !validHost(f.Address):
		wrong = fmt.Sprintf("invalid --address %q: give an IP address or host name that others can reach, without port or brackets", f.Address)
	default:
		return nil
	}
	return cli.Exit(cli.Usage, errors.New(wrong))
}

// hostName matches DNS names. The last label starts with a letter, which rules out mistyped IP addresses.
var hostName = regexp.MustCompile(`^([[:alnum:]]([[:alnum:]-]*[[:alnum:]])?\.)*[[:alpha:]]([[:alnum:]-]*[[:alnum:]])?\.?$`)

func validHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified() && !ip.IsMulticast()
	}
	return len(host) <= 253 && hostName.MatchString(host)
}

// open opens a hive, which is then to be run and closed.
func (f hiveFlags) open(name, store string, bus *runtime.Bus, log *slog.Logger, out io.Writer) (*hive.Hive, error) {
	if err := f.usable(store); err != nil {
		return nil, err
	}
	c := hive.Config{
		Name: name, OnChange: f.OnChange, Check: f.Check, Store: store, Run: f.Runs, OfflineStart: f.OfflineStart,
		Address: f.Address, Bus: bus, Log: log, Output: out,
	}
	if f.LookEvery != nil {
		c.LookEvery = *f.LookEvery
	}
	return hive.Open(c)
}

// Daemon says that others rely on it.
func (Hive) Daemon() {}

func (c Hive) Run(ctx context.Context, std cli.Streams) error {
	if !wire.ValidName(c.Name) {
		return cli.Exit(cli.Usage, errors.New("--name must match "+wire.NamePattern))
	}
	if err := c.usable(c.Store); err != nil {
		return err
	}
	log := cli.Log(std.Err).With("hive", c.Name)
	bus, err := runtime.Connect(runtime.Options{Name: "muster hive " + c.Name, Version: cli.Release(), Dial: c.Dial, Log: log})
	if err != nil {
		return err
	}
	host, err := c.open(c.Name, c.Store, bus, log, std.Err)
	if err != nil {
		return errors.Join(err, bus.Close(ctx))
	}
	defer host.Close() //nolint:errcheck // the process ends
	if c.HTTP != "" {
		reg := prometheus.NewRegistry()
		reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		fns := []runtime.Function{hive.Function(c.Name)}
		h, err := runtime.ListenHTTP(string(c.HTTP), reg, func(ctx context.Context) []runtime.Check { return bus.Checks(ctx, fns) })
		if err != nil {
			return errors.Join(err, bus.Close(ctx))
		}
		defer h.Close() //nolint:errcheck // the process ends
		fmt.Fprintf(std.Out, "http=http://%s\n", h.Addr)
	}
	host.Run(ctx)
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	return bus.Close(end)
}
