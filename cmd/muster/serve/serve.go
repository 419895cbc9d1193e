// Package serve runs functions in this process. Start with [Command], which serves them on a NATS that is there; [Up] brings a NATS
// along, and a fleet for demonstration.
//
// A process that is told to stop finishes what it has taken, in reverse order: no request is lost.
package serve

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	goruntime "runtime"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/functions"
	"muster/functions/resolve/zone"
	"muster/runtime"
	"muster/runtime/otlp"
)

// StopWithin is how long a process may take to finish what it has after SIGTERM.
const StopWithin = 25 * time.Second

// ShareCores has this process use half of the cores, since the NATS server that it talks with is usually beside it, unless
// the environment says how many. What a replica does is passing messages on: with two cores of two a tenth to a fifth fewer,
// most of it lost on waking each other.
func ShareCores() {
	if os.Getenv("GOMAXPROCS") == "" {
		goruntime.GOMAXPROCS(max(goruntime.GOMAXPROCS(0)/2, 1))
	}
}

// HTTPDefault is where health and metrics are served when nothing is said.
const HTTPDefault = "127.0.0.1:9464"

// process is a process that serves functions.
type process struct {
	bus      *runtime.Bus
	fns      []runtime.Function
	services []*runtime.Service
	http     *runtime.HTTP
	flush    func() // sends the last spans
	log      *slog.Logger
}

// start connects and serves. An empty httpAddr means the default, or another port when that is taken.
func start(ctx context.Context, options runtime.Options, names []string, httpAddr cli.Address, dns *zone.Server, log *slog.Logger) (*process, error) {
	paceCollector()
	tracer, flush, err := otlp.FromEnv(ctx, cli.Release(), log)
	if err != nil { // the variables may be meant for other programs of the host
		log.Error("no spans are sent", "cause", err)
	}
	options.Name, options.Version, options.Log, options.Tracer = "muster serve", cli.Release(), log, tracer
	bus, err := runtime.Connect(options)
	if err != nil {
		flush()
		return nil, err
	}
	p := &process{bus: bus, flush: flush, log: log}
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), deadTriggers{bus.Conn()})
	if dns != nil {
		reg.MustRegister(dns)
		log.Info("dns", "address", dns.Addr())
	}
	p.fns = functions.Serving(functions.Process{Bus: bus, Log: log, DNS: dns}, names)
	if p.http, err = listenHTTP(httpAddr, reg, p.checks, log); err != nil {
		return nil, errors.Join(err, bus.Close(ctx))
	}
	for _, fn := range p.fns {
		s, err := bus.Serve(ctx, fn, reg)
		if err != nil {
			return nil, errors.Join(err, p.stop())
		}
		p.services = append(p.services, s)
	}
	return p, nil
}

func (p *process) checks(ctx context.Context) []runtime.Check { return p.bus.Checks(ctx, p.fns) }

func listenHTTP(addr cli.Address, reg *prometheus.Registry, checks func(context.Context) []runtime.Check, log *slog.Logger) (*runtime.HTTP, error) {
	if addr != "" {
		return runtime.ListenHTTP(string(addr), reg, checks)
	}
	h, err := runtime.ListenHTTP(HTTPDefault, reg, checks)
	if errors.Is(err, syscall.EADDRINUSE) {
		log.Warn("the default HTTP port is taken; using another", "default", HTTPDefault)
		return runtime.ListenHTTP("127.0.0.1:0", reg, checks)
	}
	return h, err
}

// waitReady returns once every check is fine, or ctx ends.
func (p *process) waitReady(ctx context.Context) error {
	for {
		ok := true
		for _, c := range p.checks(ctx) {
			ok = ok && c.OK
		}
		if ok {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// stop finishes what was taken, in reverse order, and closes the connection.
func (p *process) stop() error {
	defer p.flush()
	ctx, cancel := context.WithTimeout(context.Background(), StopWithin-time.Second)
	defer cancel()
	errs := []error{p.bus.Stop(ctx, p.services...), p.bus.Close(ctx)}
	if p.http != nil {
		errs = append(errs, p.http.Close())
	}
	return errors.Join(errs...)
}

// Command is the command `muster serve`.
type Command struct {
	connection.Flags
	Functions []string    `arg:"" optional:"" enum:"${functions}" help:"Functions to run: ${named_functions}. All when none is named."`
	HTTP      cli.Address `name:"http" placeholder:"ADDR" help:"Where to serve /livez, /readyz and /metrics (default 127.0.0.1:9464, or a free port when that is taken); port 0 takes a free one."`
	Board     cli.Address `placeholder:"ADDR" help:"Where to serve the board: muster status as a live page, without a login. Port 0 takes a free one."`
	DNS       cli.Address `name:"dns" placeholder:"ADDR" help:"Where to answer DNS queries for services, over UDP and TCP (default: nowhere)."`
	Zone      zone.Origin `default:"muster." placeholder:"ZONE" help:"The zone that --dns answers for (default ${default})."`
	Replicas  int         `default:"1" placeholder:"N" help:"On how many servers of a cluster a bucket that is made here is kept, 1 to 5 (default ${default}). One that is there with fewer stays as it is, and /readyz says so."`

	MaxFileStore byteSize `placeholder:"SIZE" help:"The max_file_store of the NATS servers, such as 10GB. A cluster does not tell its clients, so set it there to be warned before storage is full."`
}

// Daemon says that others rely on it.
func (Command) Daemon() {}

// Help is printed by muster serve --help.
func (Command) Help() string {
	return `Start it on as many machines as you like: the processes share the requests, and each may be stopped at any time. It may start before NATS does. It prints a line "ready nats=… http=…" once it can answer. SIGTERM stops it within 25 seconds, with no request lost; a second signal ends it at once.`
}

func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if c.Replicas < 1 || c.Replicas > 5 {
		return cli.Exit(cli.Usage, errors.New("--replicas must be 1 to 5"))
	}
	log := cli.Log(std.Err)
	dns, err := listenDNS(c.DNS, c.Zone, c.Functions)
	if err != nil {
		return err
	}
	defer dns.Close()
	stopBoard, err := showBoard(c.Board, c.Dial, std.Out)
	if err != nil {
		return err
	}
	defer stopBoard()
	options := runtime.Options{Dial: c.Dial, Replicas: c.Replicas, MaxFileStore: int64(c.MaxFileStore)}
	p, err := start(ctx, options, c.Functions, c.HTTP, dns, log)
	switch {
	case err != nil && ctx.Err() != nil: // told to stop before it had begun
		log.Info("stopped at the start", "cause", err)
		return nil
	case err != nil:
		return err
	}
	log.Info("http", "address", p.http.Addr)
	if p.waitReady(ctx) == nil {
		fmt.Fprintf(std.Out, "ready nats=%s http=http://%s%s\n", p.bus.Conn().ConnectedUrlRedacted(), p.http.Addr, dnsWord(dns))
	}
	<-ctx.Done()
	log.Info("stopping", "within", StopWithin)
	return p.stop()
}
