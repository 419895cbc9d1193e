package serve

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/internal/server/door"
	"muster/internal/server/hosting"
	"muster/internal/server/ingress"
	"muster/internal/server/node"
	"muster/runtime"
	"muster/runtime/disk"
)

// Up is the command `muster up`. It runs a complete demo in one process: an embedded NATS server,
// all of Muster's functions, the board, and simulated hives and sleds.
type Up struct {
	Listen cli.Address `default:"127.0.0.1:4222" placeholder:"ADDR" help:"Listen address of the NATS server, as host:port (default ${default}). Port 0 picks a free port."`
	Store  string      `default:".muster" placeholder:"DIR" help:"Directory for the NATS server's streams (default ${default}). The data persists across restarts; delete the directory to start over."`
	HTTP   cli.Address `name:"http" placeholder:"ADDR" help:"Address for /livez, /readyz and /metrics (default 127.0.0.1:9464, or a free port if that is in use). Port 0 picks a free port."`
	Board  cli.Address `default:"127.0.0.1:0" placeholder:"ADDR" help:"Address for the board, a live web page of muster status (default: a free port on 127.0.0.1)."`
	DNS    cli.Address `name:"dns" default:"127.0.0.1:0" placeholder:"ADDR" help:"Address at which to answer DNS queries for SERVICE.muster (default: a free port on 127.0.0.1)."`
	Sleds  int         `default:"5" placeholder:"N" help:"Number of demo sleds, named 913-0000019:2FAKE001 and so on (default ${default})."`
	Hives  int         `default:"2" placeholder:"N" help:"Number of demo hives, named h1, h2 and so on (default ${default})."`
	Runs   bool        `name:"run" help:"Let the demo hives run the commands in agents' configs, instead of only a placeholder program. Anyone who can connect to NATS can then run any command as your user."`

	BoardHosts hostList    `placeholder:"HOST,..." help:"Host names and IP addresses under which browsers may open the board, besides loopback names and the host of --board."`
	Ingress    cli.Address `placeholder:"ADDR" help:"Loopback address at which to serve custom functions over HTTP, without tokens (default: disabled)."`
}

// Daemon marks the command as a long-running service. See [cli.Daemon].
func (Up) Daemon() {}

// Help is printed by muster up --help.
func (Up) Help() string {
	return `For evaluation and development: a single process, without authentication and with nothing else to install. It prints commands to try, then the line "ready nats=… http=… dns=…" once it serves requests, and runs until interrupted.`
}

// Run starts all components, waits until ctx ends, and then shuts them down.
func (c Up) Run(ctx context.Context, std cli.Streams) error {
	if c.Hives < 0 || c.Hives > 1000 {
		return cli.Exit(cli.Usage, errors.New("--hives must be 0 to 1000"))
	}
	if c.Sleds < 0 || c.Sleds > 999 {
		return cli.Exit(cli.Usage, errors.New("--sleds must be 0 to 999"))
	}
	if err := checkLocalIngress(c.Ingress, nil); err != nil {
		return err
	}
	host, port := c.Listen.Split()
	if port == 0 {
		port = server.RANDOM_PORT // nats-server would treat 0 as its default port
	}
	unlock, err := lockStore(c.Store)
	if err != nil {
		return err
	}
	defer unlock()
	log := cli.Log(std.Err)
	srv, err := node.StartNATS(&server.Options{ServerName: "muster-up", Host: host, Port: port, StoreDir: c.Store}, log)
	if err != nil {
		return err
	}
	defer func() {
		srv.Shutdown()
		srv.WaitForShutdown()
	}()
	url := srv.ClientURL()
	doorConn, err := nats.Connect(url, nats.Name("muster up"), nats.InProcessServer(srv), nats.MaxReconnects(-1))
	if err != nil {
		return fmt.Errorf("connect to the embedded NATS server: %w", err)
	}
	entrance, err := door.Open(srv.GlobalAccount(), doorConn, log)
	if err != nil {
		return err
	}
	defer entrance.Close()
	dns, err := listenDNS(c.DNS, "muster.", nil) // nil means that all functions are served
	if err != nil {
		return err
	}
	defer dns.Close()
	functions := hosting.New(hosting.Config{Cluster: hosting.Alone(srv), Dir: filepath.Join(c.Store, modulesDir), Log: log})
	// Replicas is the streams' replication factor.
	p, err := startProcess(ctx, runtime.Options{Dial: runtime.URL(url), Replicas: 1}, processConfig{http: c.HTTP, dns: dns, hosting: functions}, log)
	if err != nil {
		return err
	}
	ctx = p.untilOutdated(ctx)
	if err := p.waitReady(ctx, func(string) {}); err != nil {
		return errors.Join(err, p.stop())
	}
	if err := p.startIngress(ingress.Config{Address: string(c.Ingress), Dial: runtime.URL(url)}, std.Out); err != nil {
		return errors.Join(err, p.stop())
	}
	stopBoard, err := startBoard(c.Board, c.BoardHosts, runtime.URL(url), std.Out)
	if err != nil {
		return errors.Join(err, p.stop())
	}
	defer stopBoard()
	demo := &demoFleet{url: url, log: log}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := errors.Join(demo.startHives(ctx, c.Hives, filepath.Join(c.Store, "hives"), c.Runs), demo.startSleds(ctx, c.Sleds, filepath.Join(c.Store, "sleds"))); err != nil {
		cancel()
		demo.running.Wait()
		return errors.Join(err, p.stop())
	}
	fmt.Fprint(std.Out, c.suggestions(url))
	fmt.Fprintf(std.Out, "ready nats=%s http=http://%s%s\n", url, p.http.Addr, dnsReadyField(dns))
	<-ctx.Done()
	log.Info("stopping", "within", StopWithin)
	demo.running.Wait()
	return p.stop()
}

// lockStore takes an exclusive lock on the store directory. nats-server has no such lock: a second
// server would open the store even if its port then turned out to be in use, and the two would
// overwrite each other's files. The operating system releases the lock when the process exits.
func lockStore(dir string) (unlock func(), err error) {
	f, err := disk.Lock(dir)
	if errors.Is(err, disk.ErrLocked) {
		err = errors.New("another muster up is using it; stop that process or choose another directory")
	}
	if err != nil {
		return nil, fmt.Errorf("lock --store %s: %w", dir, err)
	}
	return func() { f.Close() }, nil //nolint:errcheck // nothing was written
}
