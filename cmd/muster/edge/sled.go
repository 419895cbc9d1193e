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

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/edge/hive"
	"muster/edge/sled"
	"muster/internal/server/enrol"
	"muster/internal/server/role"
	"muster/runtime"
	"muster/wire"
)

// Sled holds the commands `muster sled` and `muster sled unlock`.
type Sled struct {
	Run    sledRun    `cmd:"" default:"withargs" hidden:"" help:"Run on a sled: store its share of the rack's secret, start its agent and apply its network config (the default for muster sled)."`
	Unlock sledUnlock `cmd:"" help:"Prove that the sleds can recover the rack's secret, by collecting a threshold of their shares. Prints the secret's fingerprint, never the secret."`
}

// sledFlags identify a sled and its state directory.
type sledFlags struct {
	Part   string `emptyok:"" placeholder:"P" help:"Part number of this sled's baseboard. An enrolled sled needs none."`
	Serial string `emptyok:"" placeholder:"S" help:"Serial number of this sled's baseboard. An enrolled sled needs none."`
	Store  string `required:"" placeholder:"DIR" help:"Directory for the sled's key, shares and network config. These are secrets, so the directory is created with access for its owner only."`
}

// identify returns the sled's baseboard, and its enrolled user or nil. It makes conn connect as
// that user. hive is the value of --hive.
func (c sledFlags) identify(ctx context.Context, conn *connection.Flags, f *enrol.Flags, hive string, std cli.Streams) (b wire.Baseboard, id *enrol.Identity, err error) {
	b = wire.Baseboard{PartNumber: c.Part, SerialNumber: c.Serial}
	switch {
	case c.Part != "" && !wire.ValidName(c.Part):
		return b, nil, cli.Exit(cli.Usage, errors.New("--part must match "+wire.NamePattern))
	case c.Serial != "" && !wire.ValidName(c.Serial):
		return b, nil, cli.Exit(cli.Usage, errors.New("--serial must match "+wire.NamePattern))
	}
	id, err = useIdentity(ctx, conn, f, enrol.Daemon{
		Store: c.Store, Role: role.Role{Kind: role.Sled, Names: []string{c.Part, c.Serial, hive}}, WorksOffline: true, Log: cli.Log(std.Err),
	})
	switch {
	case err != nil:
	case id != nil:
		b = wire.Baseboard{PartNumber: id.Role.Names[0], SerialNumber: id.Role.Names[1]}
	case c.Part == "" || c.Serial == "":
		err = cli.Exit(cli.Usage, errors.New("give the sled's --part and --serial, or enrol it with --token"))
	}
	return b, id, err
}

// sledRun is the command `muster sled`, the daemon that runs on each sled. When the control plane
// sends the sled a start request, as it does while the rack joins the fleet, the daemon runs the
// --on-start command to launch the sled's agent. It then runs the --on-network command for each
// generation of the rack's network config.
type sledRun struct {
	connection.Flags
	Enrol enrol.Flags `embed:""`
	sledFlags
	OnStart   string      `placeholder:"CMD" help:"Shell command that starts the sled's agent. It gets MUSTER_SLED_ID, MUSTER_SUBNET and MUSTER_RACK_ID in its environment. It runs when the rack starts the sled, and again each time this program starts. If it fails, the start fails and is retried."`
	OnNetwork string      `placeholder:"CMD" help:"Shell command that applies a network config. It gets the JSON on standard input, the generation in MUSTER_GENERATION, and the variables of --on-start. It runs for each generation, and to roll back an unconfirmed trial config. If it fails, the config counts as not written and the command is retried."`
	OnLeave   string      `placeholder:"CMD" help:"Shell command to run when the sled has left its rack, because it was removed or the rack was reset. It gets the variables that --on-start got. If it fails it is retried, and the sled cannot start in another rack until it succeeds."`
	Slot      *int        `placeholder:"N" help:"Position of this sled in its rack, for rack files that select sleds by slot."`
	Hive      *string     `placeholder:"HIVE" help:"Also run the hive with this name, with its store in DIR/hive and the flags of muster hive. Once the sled has started, the hive has the labels rack, part and serial."`
	hiveFlags             // for --hive
	HTTP      cli.Address `name:"http" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default: disabled)."`
}

// Daemon marks the command as a long-running service. See [cli.Daemon].
func (sledRun) Daemon() {}

// Help is printed by muster sled --help.
func (sledRun) Help() string {
	return `Run one process on each sled of a rack. It can start before NATS does, and can be stopped or killed at any time: it resumes from the state in --store. SIGTERM stops it.`
}

func (c sledRun) Run(ctx context.Context, std cli.Streams) (err error) {
	if err := c.validateFlags(); err != nil {
		return err
	}
	baseboard, id, err := c.identify(ctx, &c.Flags, &c.Enrol, *cmp.Or(c.Hive, new(string)), std)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	log := cli.Log(std.Err)
	bus, err := runtime.Connect(runtime.Options{Name: "muster sled " + baseboard.String(), Version: cli.Release(), Dial: c.Dial, Log: log})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, connection.CloseBus(bus, sledCloseTimeout)) }()
	reg := prometheus.NewRegistry()
	s, err := sled.New(sled.Config{
		Baseboard: baseboard, Dir: c.Store, OnStart: c.OnStart, OnNetwork: c.OnNetwork, OnLeave: c.OnLeave,
		Slot: c.Slot, Hive: *cmp.Or(c.Hive, new(string)), Bus: bus, Log: log, Metrics: reg, Output: std.Err,
	})
	if err != nil {
		return err
	}
	hiveChecks, stopHive, err := c.startHive(ctx, baseboard, log, std)
	if err != nil {
		return errors.Join(err, s.Close())
	}
	defer stopHive()
	if c.HTTP != "" {
		fns := []runtime.Function{s.Function()}
		h, err := listenHTTP(c.HTTP, reg, std.Out, func(ctx context.Context) []runtime.Check {
			return append(bus.Checks(ctx, fns), hiveChecks(ctx)...)
		})
		if err != nil {
			return errors.Join(err, s.Close())
		}
		defer h.Close() //nolint:errcheck // the process is exiting
	}
	go id.RememberNodes(ctx, bus.Conn(), log)
	return s.Run(ctx)
}

func (c sledRun) validateFlags() error {
	switch {
	case c.Slot != nil && *c.Slot < 0:
		return cli.Exit(cli.Usage, errors.New("--slot must be 0 or more"))
	case c.Hive != nil && !wire.ValidName(*c.Hive):
		return cli.Exit(cli.Usage, errors.New("--hive must match "+wire.NamePattern))
	case c.Hive == nil && c.anySet():
		return cli.Exit(cli.Usage, errors.New("hive flags such as --run need --hive NAME"))
	}
	return c.validate(c.Store) // checks the hiveFlags
}

// startHive starts the hive if --hive is set. It returns a func for the hive's readiness checks,
// and one that stops the hive and waits for it.
//
// The hive gets its own NATS connection, with a hive's inbox prefix. Other sleds may publish to
// this sled's inboxes. If the hive shared the sled's connection, they could therefore forge the
// reply from which the hive reads its declaration.
func (c sledRun) startHive(ctx context.Context, baseboard wire.Baseboard, log *slog.Logger, std cli.Streams) (checks func(context.Context) []runtime.Check, stop func(), err error) {
	if c.Hive == nil {
		return func(context.Context) []runtime.Check { return nil }, func() {}, nil
	}
	name := *c.Hive
	useHiveInbox := func(o *nats.Options) error {
		if strings.HasPrefix(o.InboxPrefix, wire.Inbox(wire.Sled+".")) {
			o.InboxPrefix = wire.Inbox(wire.Hive + "." + name)
		}
		return nil
	}
	log = log.With("hive", name)
	bus, err := runtime.Connect(runtime.Options{
		Name: "muster hive " + name, Log: log, Dial: func(options ...nats.Option) (*nats.Conn, error) { return c.Dial(append(options, useHiveInbox)...) },
	})
	if err != nil {
		return nil, nil, err
	}
	host, err := c.openHive(name, filepath.Join(c.Store, "hive"), bus, log, std.Err)
	if err != nil {
		return nil, nil, errors.Join(err, bus.Close(ctx))
	}
	host.Sled = baseboard
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		host.Run(ctx)
		if err := errors.Join(connection.CloseBus(bus, sledCloseTimeout), host.Close()); err != nil {
			log.Warn("the hive did not shut down cleanly", "cause", err)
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

// sledCloseTimeout limits how long the sled commands wait for a NATS connection to close.
const sledCloseTimeout = 2 * time.Second

// sledUnlock is the command `muster sled unlock`. It recovers the rack's secret to prove that this
// is possible. Each epoch has its own secret, which also decrypts the secrets of earlier epochs.
// The command prints a fingerprint of each secret.
type sledUnlock struct {
	connection.Flags
	sledFlags
	Timeout time.Duration `default:"10s" help:"How long to wait for enough sleds (default ${default})."`
}

func (c sledUnlock) Run(ctx context.Context, std cli.Streams) (err error) {
	baseboard, _, err := c.identify(ctx, &c.Flags, nil, "", std)
	if err != nil {
		return err
	}
	if c.Timeout <= 0 {
		return cli.Exit(cli.Usage, errors.New("--timeout must be above 0"))
	}
	bus, err := runtime.Connect(runtime.Options{Name: "muster sled unlock " + baseboard.String(), Dial: c.Dial, Log: cli.Log(std.Err)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, connection.CloseBus(bus, sledCloseTimeout)) }()
	unlockCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	u, err := sled.Unlock(unlockCtx, c.Store, baseboard, bus)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cli.Exit(cli.Usage, fmt.Errorf("--store contains no sled state; pass the directory that muster sled uses: %w", err))
	case errors.Is(err, sled.ErrNotCommitted): // this sled has no share of a committed epoch
		return cli.Exit(cli.Conflict, err)
	case err != nil && unlockCtx.Err() != nil:
		return cli.Exit(cli.Unavailable, err)
	case err != nil:
		return err
	}
	fmt.Fprintf(std.Out, "unlocked rack=%s epoch=%d shares=%d of %d fingerprint=%s\n",
		u.RackID, u.Epoch, len(u.From), u.Members, u.Fingerprint)
	for _, b := range u.From { // the sleds whose shares were used
		fmt.Fprintf(std.Out, "share of %v\n", b)
	}
	for _, p := range u.Prior {
		fmt.Fprintf(std.Out, "opens epoch=%d fingerprint=%s\n", p.Epoch, p.Fingerprint)
	}
	return nil
}
