// Package serve implements the commands that run Muster's functions. Start with [Command], which is
// `muster serve` and uses an existing NATS server. [Server] is `muster server`, which embeds NATS
// with TLS and users. [Up] is `muster up`, which embeds NATS without them, and runs a demo fleet.
//
// Shutdown is graceful: a process stops accepting requests, and replies to those that it has
// accepted before it closes its NATS connection.
package serve

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	goruntime "runtime"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/functions/resolve/zone"
	"muster/internal/ctxtime"
	"muster/internal/gctune"
	"muster/internal/seal"
	"muster/internal/server/builtin"
	"muster/internal/server/hosting"
	"muster/internal/server/ingress"
	"muster/internal/server/pki"
	"muster/runtime"
	"muster/runtime/otlp"
)

// modulesDir is the directory within --store for the copies of hosted functions' modules.
const modulesDir = "modules"

// StopWithin is the time limit for a graceful shutdown after SIGTERM.
const StopWithin = 25 * time.Second

// ShareCores limits this process to half of the cores, unless GOMAXPROCS is set, because the NATS
// server usually runs on the same machine and needs the rest. On a two-core machine, letting this
// process use both cores lowers throughput by 10 to 20%: it does little work per message, so its
// threads spend much of their time waking each other.
func ShareCores() {
	if os.Getenv("GOMAXPROCS") == "" {
		goruntime.GOMAXPROCS(max(goruntime.GOMAXPROCS(0)/2, 1))
	}
}

// HTTPDefault is the default address of the health and metrics endpoints.
const HTTPDefault = "127.0.0.1:9464"

// process holds the running components of a process that serves functions.
type process struct {
	bus        *runtime.Bus       // the NATS connection, with the buckets and streams in use
	fns        []runtime.Function // definitions of the functions to serve
	running    []*runtime.Service // the running instance of each function
	http       *runtime.HTTP
	metrics    *prometheus.Registry
	ingress    *ingress.Ingress // nil without --ingress
	hosting    *hosting.Host    // nil for muster serve
	flushSpans func()           // exports the trace spans that are still buffered
	log        *slog.Logger
}

// processConfig describes what a process serves.
type processConfig struct {
	functions  []string // empty for all
	http       cli.Address
	dns        *zone.Server           // the DNS server for service discovery, or nil
	nodeChecks func() []runtime.Check // readiness of the node of `muster server`; nil for other commands
	nodes      int                    // the size of that node's cluster
	key        *seal.Key              // nil to store secrets in clear
	hosting    *hosting.Host          // nil to host no custom functions
}

// startProcess connects to NATS, starts the HTTP endpoints and serves the functions. It does not
// wait for the readiness checks to pass.
func startProcess(ctx context.Context, options runtime.Options, c processConfig, log *slog.Logger) (*process, error) {
	gctune.Start()
	tracer, flushSpans, err := otlp.FromEnv(ctx, cli.Release(), log)
	if err != nil { // not fatal: the OTEL_* variables may be intended for other programs on the host
		log.Error("tracing is disabled", "cause", err)
	}
	options.Name, options.Version, options.Log, options.Tracer = "muster serve", cli.Release(), log, tracer
	bus, err := runtime.Connect(options)
	if err != nil {
		flushSpans()
		return nil, err
	}
	reg := prometheus.NewRegistry()
	p := &process{bus: bus, metrics: reg, flushSpans: flushSpans, log: log}
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if options.Disk != nil {
		registerDisk(reg, options.Disk)
	}
	if c.dns != nil {
		reg.MustRegister(c.dns)
		log.Info("dns", "address", c.dns.Addr())
	}
	resources := builtin.Process{Bus: bus, Log: log, DNS: c.dns, Enrolled: c.nodeChecks != nil, Key: c.key, Nodes: c.nodes}
	if c.hosting != nil {
		reg.MustRegister(c.hosting)
		resources.Hosts = c.hosting
	}
	p.fns = builtin.Serving(resources, c.functions)
	// Only a function that accepts triggers has the permission to count the dead letters.
	if slices.ContainsFunc(p.fns, func(fn runtime.Function) bool { return fn.Triggerable() }) {
		reg.MustRegister(deadTriggersCollector{bus.Conn()})
	}
	if c.nodeChecks != nil {
		// A replica reports only its functions' checks to `muster status`, so attach these to a
		// function.
		ready := p.fns[0].Ready
		p.fns[0].Ready = func() (checks []runtime.Check) {
			if ready != nil {
				checks = ready()
			}
			return append(checks, c.nodeChecks()...)
		}
	}
	if p.http, err = listenHTTP(c.http, reg, p.checks, log); err != nil {
		return nil, errors.Join(err, bus.Close(ctx))
	}
	for _, fn := range p.fns {
		s, err := bus.Serve(ctx, fn, reg)
		if err != nil && p.outdated() != nil {
			return nil, p.stop() // which returns the same error, with its exit code
		}
		if err != nil {
			return nil, errors.Join(err, p.stop())
		}
		p.running = append(p.running, s)
	}
	if p.hosting = c.hosting; p.hosting != nil {
		if err := p.hosting.Start(bus); err != nil {
			return nil, errors.Join(err, p.stop())
		}
	}
	return p, nil
}

// checks runs the readiness checks.
func (p *process) checks(ctx context.Context) []runtime.Check { return p.bus.Checks(ctx, p.fns) }

// listenHTTP serves the health and metrics endpoints at addr. If addr is empty it uses HTTPDefault,
// or a free port if that one is in use.
func listenHTTP(addr cli.Address, reg *prometheus.Registry, checks func(context.Context) []runtime.Check, log *slog.Logger) (*runtime.HTTP, error) {
	if addr != "" {
		return runtime.ListenHTTP(string(addr), reg, checks)
	}
	h, err := runtime.ListenHTTP(HTTPDefault, reg, checks)
	if errors.Is(err, syscall.EADDRINUSE) {
		log.Info("the default HTTP port is taken; using a free port", "default", HTTPDefault)
		return runtime.ListenHTTP("127.0.0.1:0", reg, checks)
	}
	return h, err
}

// waitReady blocks until every readiness check passes or ctx ends. It keeps passing the first failing
// check to waiting.
func (p *process) waitReady(ctx context.Context, waiting func(cause string)) error {
	for {
		checks := p.checks(ctx)
		i := slices.IndexFunc(checks, func(c runtime.Check) bool { return !c.OK })
		if i < 0 {
			p.waitLoaded(ctx)
			return nil
		}
		waiting(checks[i].Name + ": " + checks[i].Detail)
		if !ctxtime.Sleep(ctx, 50*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// waitLoaded keeps a rolling restart from leaving a hosted function without a node. It has a limit, because
// the rest of the node must not depend on a guest.
func (p *process) waitLoaded(ctx context.Context) {
	if p.hosting != nil {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		p.hosting.WaitLoaded(ctx)
	}
}

// stop waits for the ingress and then the functions to finish their accepted requests. It then closes
// the NATS connection and the HTTP server. It fails if the binary is below the cluster's level.
func (p *process) stop() error {
	defer p.flushSpans()
	ctx, cancel := context.WithTimeout(context.Background(), StopWithin-time.Second)
	defer cancel()
	err := p.ingress.Shutdown(ctx)
	awaitHosted := func(time.Duration) {}
	if p.hosting != nil {
		stopped := p.hosting.Stop()
		awaitHosted = func(limit time.Duration) {
			select {
			case <-stopped:
			case <-time.After(limit):
			case <-ctx.Done():
			}
		}
	}
	awaitHosted(5 * time.Second) // their requests may need the registry; after that, only their fetches run
	err = errors.Join(err, p.bus.Stop(ctx, p.running...))
	awaitHosted(StopWithin)
	return errors.Join(p.outdated(), err, p.bus.Close(ctx), p.http.Close())
}

// Command is the command `muster serve`.
type Command struct {
	connection.Flags
	Functions []string    `arg:"" optional:"" enum:"${functions}" help:"Functions to run: ${named_functions}. The default is all of them."`
	HTTP      cli.Address `name:"http" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default 127.0.0.1:9464, or a free port if that is in use). Port 0 picks a free port."`
	Board     cli.Address `placeholder:"ADDR" help:"Address for the board, a live web page of muster status. It has no login. Port 0 picks a free port."`
	DNS       cli.Address `name:"dns" placeholder:"ADDR" help:"Address at which to answer DNS queries for services, over UDP and TCP (default: disabled)."`
	Zone      zone.Origin `default:"muster." placeholder:"ZONE" help:"DNS zone that --dns serves (default ${default})."`
	Replicas  int         `default:"1" placeholder:"N" help:"Number of JetStream replicas for the buckets that this process creates, 1 to 5 (default ${default}). An existing bucket with fewer replicas is not changed, and /readyz reports it."`

	SecretFile   string   `placeholder:"FILE" help:"A secret from muster server keygen, with which the values of muster secret are sealed. Give all replicas the same one, and keep a copy (default: values are stored in clear)."`
	LostKey      string   `placeholder:"ID" help:"The id of a lost key, which --secret-file replaces. The log of a replica that lacks the key names it."`
	MaxFileStore byteSize `placeholder:"SIZE" help:"The max_file_store of the NATS servers, such as 10GB. A cluster does not report this limit to clients, so pass it to get a warning before storage is full."`

	BoardHosts   hostList `placeholder:"HOST,..." help:"Host names and IP addresses under which browsers may open the board, besides loopback names and the host of --board."`
	BoardContext string   `placeholder:"NAME" help:"NATS context of a user with the role reader, with which the board connects. By default it uses this process's user."`

	Ingress        cli.Address `placeholder:"ADDR" help:"Loopback address at which to serve custom functions over HTTP, without tokens (default: disabled)."`
	IngressContext string      `placeholder:"NAME" help:"NATS context of the user that sends the ingress's requests, such as one with the role caller. It is needed unless this process's user may do anything."`
}

// Daemon marks the command as one that runs until it is signalled. See [cli.Daemon].
func (Command) Daemon() {}

// Help is printed by muster serve --help.
func (Command) Help() string {
	return `Run it on any number of machines. The processes share the requests, and each can be stopped at any time. It can start before NATS does, and prints the line "ready nats=… http=…" once it can serve requests. SIGTERM stops it within 25 seconds without losing a request. A second signal stops it immediately.`
}

// user returns the connection flags for the user of a NATS context, or for "" those of the process.
func (c Command) user(natsContext string) connection.Flags {
	if natsContext == "" {
		return c.Flags
	}
	return connection.Flags{NATS: c.NATS, TLSCA: c.TLSCA, Context: natsContext}
}

// Run serves until ctx ends, and then shuts down gracefully.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if c.Replicas < 1 || c.Replicas > 5 {
		return cli.Exit(cli.Usage, errors.New("--replicas must be 1 to 5"))
	}
	if c.IngressContext != "" && c.Ingress == "" {
		return cli.Exit(cli.Usage, errors.New("--ingress-context needs --ingress"))
	} else if err := checkLocalIngress(c.Ingress, c.Functions); err != nil {
		return err
	}
	config := processConfig{functions: c.Functions, http: c.HTTP}
	if c.SecretFile != "" {
		secret, err := pki.ReadSecret(c.SecretFile)
		if err != nil {
			return cli.Exit(cli.Usage, fmt.Errorf("--secret-file: %w", err))
		}
		config.key = seal.NewKey(secret)
		if c.LostKey != config.key.ID() {
			config.key.Replaces = c.LostKey
		}
	} else if c.LostKey != "" {
		return cli.Exit(cli.Usage, errors.New("--lost-key needs the new key in --secret-file; create one with muster server keygen"))
	}
	log := cli.Log(std.Err)
	dns, err := listenDNS(c.DNS, c.Zone, c.Functions) // nil without --dns; Close accepts nil
	if err != nil {
		return err
	}
	defer dns.Close()
	stopBoard, err := startBoard(c.Board, c.BoardHosts, c.user(c.BoardContext).Dial, std.Out)
	if err != nil {
		return err
	}
	defer stopBoard()
	options := runtime.Options{Dial: c.Dial, Replicas: c.Replicas, MaxFileStore: int64(c.MaxFileStore)}
	config.dns = dns
	p, err := startProcess(ctx, options, config, log)
	switch {
	case err != nil && ctx.Err() != nil: // a signal arrived during startup
		log.Info("stopped during startup", "cause", err)
		return nil
	case err != nil:
		return err
	}
	ctx = p.untilOutdated(ctx)
	if err := p.startIngress(ingress.Config{Address: string(c.Ingress), Key: config.key, Dial: c.user(c.IngressContext).DialToAsk}, std.Out); err != nil {
		return errors.Join(err, p.stop())
	}
	log.Info("http", "address", p.http.Addr)
	if systemd := newNotifier(log); p.waitReady(ctx, systemd.notReady) == nil {
		fmt.Fprintf(std.Out, "ready nats=%s http=http://%s%s\n", p.bus.Conn().ConnectedUrlRedacted(), p.http.Addr, dnsReadyField(dns))
		systemd.ready()
	}
	<-ctx.Done()
	log.Info("stopping", "within", StopWithin)
	return p.stop()
}
