package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/hive"
	"muster/edge/sled"
	"muster/runtime"
	"muster/wire"
)

// Sled are the commands `muster sled` and `muster sled unlock`.
type Sled struct {
	Run    run    `cmd:"" default:"withargs" hidden:"" help:"Run on a sled: keep its key share, take its start and its network (what muster sled alone does)."`
	Unlock unlock `cmd:"" help:"Prove that the sleds can recover the rack's secret: ask a threshold of them for their shares. Prints its fingerprint, never the secret."`
}

// whichSled says which sled it is and where it keeps what it knows.
type whichSled struct {
	Part   string `required:"" placeholder:"P" help:"Part number of this sled's baseboard."`
	Serial string `required:"" placeholder:"S" help:"Serial number of this sled's baseboard."`
	Store  string `required:"" placeholder:"DIR" help:"Where the sled keeps its key, its shares and its network config. They are secrets; the folder is made for its owner alone."`
}

func (c whichSled) baseboard() (wire.Baseboard, error) {
	b := wire.Baseboard{PartNumber: c.Part, SerialNumber: c.Serial}
	switch {
	case !wire.ValidName(c.Part):
		return b, cli.Exit(cli.Usage, errors.New("--part must match "+wire.NamePattern))
	case !wire.ValidName(c.Serial):
		return b, cli.Exit(cli.Usage, errors.New("--serial must match "+wire.NamePattern))
	}
	return b, nil
}

type run struct {
	connection.Flags
	whichSled
	OnStart   string  `placeholder:"CMD" help:"Shell command that starts the sled's agent. It gets MUSTER_SLED_ID, MUSTER_SUBNET and MUSTER_RACK_ID in its environment. It is run when the sled is told to start, and again whenever this program starts; while it fails the start fails, and is tried again."`
	OnNetwork string  `placeholder:"CMD" help:"Shell command that takes a network config: JSON on standard input, the generation in MUSTER_GENERATION, and what --on-start gets. It is run for each generation, and to go back from a trial; while it fails the config counts as not written, and it is tried again."`
	OnLeave   string  `placeholder:"CMD" help:"Shell command for when the sled has forgotten its rack, because it was removed or the rack was reset. It gets what --on-start got. While it fails it is tried again, and the sled starts in no other rack."`
	Slot      *int    `placeholder:"N" help:"Where this sled sits in its rack, for rack files that name slots."`
	Hive      *string `placeholder:"HIVE" help:"Be this hive, too, with its store in DIR/hive and the flags of muster hive. Once the sled is started the hive has the labels rack, part and serial."`
	hiveFlags
	HTTP cli.Address `name:"http" placeholder:"ADDR" help:"Where to serve /livez, /readyz and /metrics (default: nowhere)."`
}

// Daemon says that others rely on it.
func (run) Daemon() {}

// Help is printed by muster sled --help.
func (run) Help() string {
	return `One process for each sled of a rack. It may start before NATS does, and be stopped and killed at any time: it goes on with what it keeps in --store. SIGTERM stops it.`
}

func (c run) Run(ctx context.Context, std cli.Streams) (err error) {
	board, err := c.baseboard()
	if err != nil {
		return err
	}
	if err := c.check(); err != nil {
		return err
	}
	log := cli.Log(std.Err)
	bus, err := runtime.Connect(runtime.Options{Name: "muster sled " + board.String(), Version: cli.Release(), Dial: c.Dial, Log: log})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, hangUp(ctx, bus)) }()
	reg := prometheus.NewRegistry()
	s, err := sled.New(sled.Config{
		Baseboard: board, Dir: c.Store, OnStart: c.OnStart, OnNetwork: c.OnNetwork, OnLeave: c.OnLeave,
		Slot: c.Slot, Hive: *cmp.Or(c.Hive, new(string)), Bus: bus, Log: log, Metrics: reg, Output: std.Err,
	})
	if err != nil {
		return err
	}
	hiveChecks, stopHive, err := c.runHive(ctx, log, std)
	if err != nil {
		return errors.Join(err, s.Close())
	}
	defer stopHive()
	if c.HTTP != "" {
		reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		fns := []runtime.Function{s.Function()}
		h, err := runtime.ListenHTTP(string(c.HTTP), reg, func(ctx context.Context) []runtime.Check {
			return append(bus.Checks(ctx, fns), hiveChecks(ctx)...)
		})
		if err != nil {
			return errors.Join(err, s.Close())
		}
		defer h.Close() //nolint:errcheck // the process ends
		fmt.Fprintf(std.Out, "http=http://%s\n", h.Addr)
	}
	return s.Run(ctx)
}

func (c run) check() error {
	switch {
	case c.Slot != nil && *c.Slot < 0:
		return cli.Exit(cli.Usage, errors.New("--slot must be 0 or more"))
	case c.Hive != nil && !wire.ValidName(*c.Hive):
		return cli.Exit(cli.Usage, errors.New("--hive must match "+wire.NamePattern))
	case c.Hive == nil && c.given():
		return cli.Exit(cli.Usage, errors.New("the flags of a hive need --hive NAME"))
	}
	return c.usable(c.Store)
}

// runHive runs the sled's hive, if it has one. That has a connection of its own, with a hive's inboxes: into a sled's any other sled may
// write, and must not pass that for a declaration.
func (c run) runHive(ctx context.Context, log *slog.Logger, std cli.Streams) (checks func(context.Context) []runtime.Check, stop func(), err error) {
	if c.Hive == nil {
		return func(context.Context) []runtime.Check { return nil }, func() {}, nil
	}
	name := *c.Hive
	inbox := func(o *nats.Options) error {
		if strings.HasPrefix(o.InboxPrefix, wire.Inbox(wire.Sled+".")) {
			o.InboxPrefix = wire.Inbox(wire.Hive + "." + name)
		}
		return nil
	}
	log = log.With("hive", name)
	bus, err := runtime.Connect(runtime.Options{
		Name: "muster hive " + name, Log: log, Dial: func(options ...nats.Option) (*nats.Conn, error) { return c.Dial(append(options, inbox)...) },
	})
	if err != nil {
		return nil, nil, err
	}
	host, err := c.open(name, filepath.Join(c.Store, "hive"), bus, log, std.Err)
	if err != nil {
		return nil, nil, errors.Join(err, bus.Close(ctx))
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		host.Run(ctx)
		if err := errors.Join(hangUp(ctx, bus), host.Close()); err != nil {
			log.Warn("the hive did not end cleanly", "cause", err)
		}
	})
	return func(ctx context.Context) []runtime.Check {
		all := bus.Checks(ctx, []runtime.Function{hive.Function(name)})
		for i := range all {
			all[i].Name = "hive " + all[i].Name
		}
		return all
	}, func() { cancel(); running.Wait() }, nil
}

// hangUp closes a connection, also when ctx has ended.
func hangUp(ctx context.Context, bus *runtime.Bus) error {
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	return bus.Close(end)
}

type unlock struct {
	connection.Flags
	whichSled
	Timeout time.Duration `default:"10s" help:"How long to wait for enough sleds (default ${default})."`
}

func (c unlock) Run(ctx context.Context, std cli.Streams) (err error) {
	board, err := c.baseboard()
	if err != nil {
		return err
	}
	if c.Timeout <= 0 {
		return cli.Exit(cli.Usage, errors.New("--timeout must be above 0"))
	}
	bus, err := runtime.Connect(runtime.Options{Name: "muster sled unlock " + board.String(), Dial: c.Dial, Log: cli.Log(std.Err)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, hangUp(ctx, bus)) }()
	asked, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	u, err := sled.Unlock(asked, c.Store, board, bus)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cli.Exit(cli.Usage, fmt.Errorf("no sled was ever run with this --store: %w", err))
	case errors.Is(err, sled.ErrNotCommitted):
		return cli.Exit(cli.Conflict, err)
	case err != nil && asked.Err() != nil:
		return cli.Exit(cli.Unavailable, err)
	case err != nil:
		return err
	}
	fmt.Fprintf(std.Out, "unlocked rack=%s epoch=%d shares=%d of %d fingerprint=%s\n",
		u.RackID, u.Epoch, len(u.From), u.Members, u.Fingerprint)
	for _, b := range u.From {
		fmt.Fprintf(std.Out, "share of %v\n", b)
	}
	for _, p := range u.Prior {
		fmt.Fprintf(std.Out, "opens epoch=%d fingerprint=%s\n", p.Epoch, p.Fingerprint)
	}
	return nil
}
