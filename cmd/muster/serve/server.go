package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"syscall"

	"muster/cmd/muster/cli"
	"muster/functions/resolve/zone"
	"muster/internal/server/builtin"
	"muster/internal/server/hosting"
	"muster/internal/server/ingress"
	"muster/internal/server/node"
	"muster/internal/server/pki"
	"muster/runtime"
)

// Server holds the command `muster server` and its subcommands.
type Server struct {
	Run    serverRun    `cmd:"" default:"withargs" hidden:"" help:"Run one node (the default for muster server)."`
	Keygen keygen       `cmd:"" help:"Print a new secret for the nodes of a cluster."`
	Level  levelCommand `cmd:"" help:"Show the cluster's level, or hold it back during an upgrade."`
}

type keygen struct{}

func (keygen) Run(std cli.Streams) error {
	_, err := std.Out.Write(pki.NewSecret().Text())
	return err
}

// serverRun is the command `muster server`. It runs a NATS server and all functions in one process.
type serverRun struct {
	Host       string        `required:"" placeholder:"HOST[:PORT]" help:"Name or IP address at which clients and other nodes reach this node. The default port is 4222."`
	Store      string        `required:"" placeholder:"DIR" help:"Directory for this node's data, secret and admin context."`
	Peers      []string      `placeholder:"HOST[:PORT]" help:"The three nodes of a cluster, including this one. Nodes connect to each other on their port plus 2000. Omit it for a single node."`
	SecretFile string        `placeholder:"FILE" help:"The cluster's secret, from muster server keygen. The first start copies it to the store. A single node generates its own."`
	Listen     cli.Address   `kong:"-"` // released as the flag's field; if set, it overrides ListenFlag
	ListenFlag listenAddress `name:"listen" placeholder:"HOST[:PORT]" help:"Address on which NATS listens, such as 0.0.0.0 (default: --host). Without a port, it is the port of --host."`

	Restore   string `placeholder:"FILE" help:"Begin with a backup from muster backup, or with standard input for -. Every node's store must be empty; one node needs the file."`
	DropUsers bool   `help:"With --restore, discard the backup's users, so that all must enrol again. Use it if the secret is lost or has leaked."`

	OldSecretFile string `placeholder:"FILE" help:"With --drop-users, the secret of the backup's cluster. It authenticates the backup, and keeps the values of its secrets."`

	MaxFileStore byteSize    `default:"10GB" placeholder:"SIZE" help:"Disk space that the streams may use (default ${default})."`
	HTTP         cli.Address `name:"http" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default 127.0.0.1:9464, or a free port if that is in use)."`
	DNS          cli.Address `name:"dns" placeholder:"ADDR" help:"Address at which to answer DNS queries for services (default 127.0.0.1:9453, or a free port if that is in use)."`
	Zone         zone.Origin `default:"muster." placeholder:"ZONE" help:"DNS zone that --dns serves (default ${default})."`
	Board        cli.Address `placeholder:"ADDR" help:"Address for the board, a live web page of muster status. It has no login (default: disabled)."`
	BoardHosts   hostList    `placeholder:"HOST,..." help:"Host names and IP addresses under which browsers may open the board, besides loopback names and the host of --board."`

	ingressFlags
}

// dnsDefault is the default address of the DNS server of `muster server`.
const dnsDefault = "127.0.0.1:9453"

// Daemon marks the command as one that runs until it is signalled. See [cli.Daemon].
func (serverRun) Daemon() {}

// Help is printed by muster server --help.
func (serverRun) Help() string {
	return `Run it on one machine, or on three to survive the loss of any one. TLS, users and synced writes are always on. It prints the line "ready nats=… http=… dns=…" once it serves requests. DIR/admin.json is then a NATS context for muster and the nats tool:

    muster server --host n1.example.org --store DIR
    muster user add hive:h1 --context DIR/admin.json

SIGTERM stops it within 40 seconds.`
}

func (c serverRun) Run(ctx context.Context, std cli.Streams) (err error) {
	log := cli.Log(std.Err)
	config, err := c.nodeConfig(log)
	if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	certificate, err := c.certificate(log)
	if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	systemd := newNotifier(log)
	config.OnSetup = systemd.settingUp
	closeBackup := func() error { return nil }
	if c.Restore != "" {
		var file io.Closer
		if config.Restore, file, err = openBackup(ctx, c.Restore, std.In, c.Store); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return cli.Exit(cli.Usage, fmt.Errorf("--restore %s: %w; nothing was changed", c.Restore, err))
		}
		closeBackup = file.Close
	}
	dns, err := c.listenDNS()
	if err != nil {
		return err
	}
	defer dns.Close()
	ctx, config.Restart = context.WithCancelCause(ctx)
	defer func() {
		if cause := context.Cause(ctx); errors.Is(cause, node.ErrRestart) {
			err = cli.Exit(cli.Unavailable, errors.Join(err, cause))
		}
	}()
	n, err := node.Start(config)
	if err != nil {
		return err
	}
	defer n.Stop()
	err = n.Join(ctx)
	_ = closeBackup() // frees the disk space of a pipe's copy
	switch {
	case ctx.Err() != nil:
		log.Info("stopped during startup")
		return nil
	case err != nil:
		return err
	case config.Restore != nil:
		fmt.Fprint(std.Out, restoreNotice(n))
	}
	return c.serve(ctx, n, dns, certificate, systemd, std.Out)
}

func (c serverRun) nodeConfig(log *slog.Logger) (config node.Config, err error) {
	if c.Store == "" {
		return config, errors.New("--store must name a directory")
	}
	if c.DropUsers && c.Restore == "" {
		return config, errors.New("--drop-users needs --restore")
	}
	config = node.Config{
		Store: c.Store, SecretFile: c.SecretFile, MaxFileStore: int64(c.MaxFileStore), Log: log, DropUsers: c.DropUsers, AfterRestore: afterRestore,
	}
	if c.OldSecretFile != "" && c.Restore == "" {
		return config, errors.New("--old-secret-file needs --restore")
	} else if c.OldSecretFile != "" {
		old, err := pki.ReadSecret(c.OldSecretFile)
		if err != nil {
			return config, fmt.Errorf("--old-secret-file: %w", err)
		}
		config.OldSecret = &old
	}
	if config.Members, err = node.ParseMembers(c.Host, c.Peers); err != nil {
		return config, err
	}
	if c.Listen != "" {
		c.ListenFlag.address.Host, c.ListenFlag.address.Port = c.Listen.Split()
	}
	config.Listen = c.ListenFlag.of(config.All[config.Self])
	config.Streams = runtime.Topology(builtin.OnNodes(), len(config.All))
	return config, nil
}

func (c serverRun) listenDNS() (*zone.Server, error) {
	if c.DNS != "" {
		return zone.Listen(string(c.DNS), c.Zone)
	}
	dns, err := zone.Listen(dnsDefault, c.Zone)
	if errors.Is(err, syscall.EADDRINUSE) {
		return zone.Listen("127.0.0.1:0", c.Zone)
	}
	return dns, err
}

// serve serves the functions until ctx ends. certificate is the user's for the ingress, or nil.
func (c serverRun) serve(ctx context.Context, n *node.Node, dns *zone.Server, certificate *tls.Config, systemd *notifier, out io.Writer) error {
	stopBoard, err := startBoard(c.Board, c.BoardHosts, n.DialBoard, out)
	if err != nil {
		return err
	}
	defer stopBoard()
	options := runtime.Options{Dial: n.Dial, Replicas: len(n.All), MaxFileStore: n.MaxFileStore, Disk: n.Disk, Router: n.Router, Admit: n.Admit, Observe: n.Observe}
	host := hosting.New(hosting.Config{Cluster: n, Dir: filepath.Join(c.Store, modulesDir), Key: n.Key(), Log: n.Log})
	p, err := startProcess(ctx, options, processConfig{http: c.HTTP, dns: dns, nodeChecks: n.Checks, key: n.Key(), nodes: len(n.All), hosting: host}, n.Log)
	if err != nil && ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	ctx = p.untilOutdated(ctx)
	if err := p.startIngress(ingress.Config{Address: string(c.Ingress), TLS: c.chooseTLS(certificate, n.TLS()), Key: n.Key(), Users: n}, out); err != nil {
		return errors.Join(err, p.stop())
	}
	n.Log.Info("http", "address", p.http.Addr)
	go n.WarnIfNotReady(ctx, p.checks)
	if err = p.waitReady(ctx, systemd.notReady); err == nil {
		var admin string
		if admin, err = n.EnsureAdmin(ctx); err == nil {
			fmt.Fprintf(out, "admin=%s\nready nats=%s http=http://%s%s\n", admin, n.URL(), p.http.Addr, dnsReadyField(dns))
			systemd.ready()
			<-ctx.Done()
		}
	}
	if ctx.Err() != nil {
		err = nil
	}
	n.Log.Info("stopping")
	return errors.Join(err, p.stop())
}
