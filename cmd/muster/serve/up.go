package serve

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/cli"
	"muster/runtime"
	"muster/runtime/disk"
)

// Up is the command `muster up`.
type Up struct {
	Listen cli.Address `default:"127.0.0.1:4222" placeholder:"ADDR" help:"Where the NATS server listens, host:port (default ${default}); port 0 takes a free one."`
	Store  string      `default:".muster" placeholder:"DIR" help:"Where the NATS server keeps its streams (default ${default}). They are there again at the next start; remove the folder to begin anew."`
	HTTP   cli.Address `name:"http" placeholder:"ADDR" help:"Where to serve /livez, /readyz and /metrics (default 127.0.0.1:9464, or a free port when that is taken); port 0 takes a free one."`
	Board  cli.Address `default:"127.0.0.1:0" placeholder:"ADDR" help:"Where to serve the board: muster status as a live page (default: a free port of 127.0.0.1)."`
	DNS    cli.Address `name:"dns" default:"127.0.0.1:0" placeholder:"ADDR" help:"Where to answer DNS queries for SERVICE.muster (default: a free port of 127.0.0.1)."`
	Sleds  int         `default:"5" placeholder:"N" help:"How many demo sleds to run: 913-0000019:2FAKE001 and so on (default ${default})."`
	Hives  int         `default:"2" placeholder:"N" help:"How many demo hives to run: h1, h2 and so on (default ${default})."`
	Runs   bool        `name:"run" help:"Have the demo hives run what agents' configs say, not only a demo program. Anybody who can connect can then run any command as you."`
}

// Daemon says that others rely on it.
func (Up) Daemon() {}

// Help is printed by muster up --help.
func (Up) Help() string {
	return `For trying it out and for development: one process, no users, nothing to install. It prints what to try, then a line "ready nats=… http=… dns=…" once requests are answered, and runs until it is interrupted.`
}

func (c Up) Run(ctx context.Context, std cli.Streams) error {
	if c.Hives < 0 || c.Hives > 1000 {
		return cli.Exit(cli.Usage, errors.New("--hives must be 0 to 1000"))
	}
	if c.Sleds < 0 || c.Sleds > 999 {
		return cli.Exit(cli.Usage, errors.New("--sleds must be 0 to 999"))
	}
	host, port := c.Listen.Split()
	if port == 0 {
		port = server.RANDOM_PORT // what the server takes for any free one
	}
	unlock, err := lockStore(c.Store)
	if err != nil {
		return err
	}
	defer unlock()
	log := cli.Log(std.Err)
	srv, err := embedded(host, port, c.Store, log)
	if err != nil {
		return err
	}
	defer func() {
		srv.Shutdown()
		srv.WaitForShutdown()
	}()
	url := srv.ClientURL()
	dns, err := listenDNS(c.DNS, "muster.", nil)
	if err != nil {
		return err
	}
	defer dns.Close()
	p, err := start(ctx, runtime.Options{Dial: runtime.URL(url), Replicas: 1}, nil, c.HTTP, dns, log)
	if err != nil {
		return err
	}
	if err := p.waitReady(ctx); err != nil {
		return errors.Join(err, p.stop())
	}
	stopBoard, err := showBoard(c.Board, runtime.URL(url), std.Out)
	if err != nil {
		return errors.Join(err, p.stop())
	}
	defer stopBoard()
	demo := &demo{url: url, log: log}
	if err := errors.Join(demo.hives(ctx, c.Hives, filepath.Join(c.Store, "hives"), c.Runs), demo.sleds(ctx, c.Sleds, filepath.Join(c.Store, "sleds"))); err != nil {
		demo.stop()
		return errors.Join(err, p.stop())
	}
	fmt.Fprint(std.Out, c.toTry(url))
	fmt.Fprintf(std.Out, "ready nats=%s http=http://%s%s\n", url, p.http.Addr, dnsWord(dns))
	<-ctx.Done()
	log.Info("stopping", "within", StopWithin)
	demo.stop()
	return p.stop()
}

// lockStore keeps the store to one process. The server itself would open it a second time, even when it then finds its
// port taken, and two servers overwrite each other's files. The lock ends with the process, however it ends.
func lockStore(dir string) (unlock func(), err error) {
	f, err := disk.Lock(dir)
	if errors.Is(err, disk.ErrLocked) {
		err = errors.New("another muster up uses it; stop that one, or choose another folder")
	}
	if err != nil {
		return nil, fmt.Errorf("lock --store %s: %w", dir, err)
	}
	return func() { f.Close() }, nil //nolint:errcheck // nothing was written
}

// embedded starts a NATS server with JetStream in this process. What it acknowledges is on disk.
func embedded(host string, port int, store string, log *slog.Logger) (*server.Server, error) {
	srv, err := server.NewServer(&server.Options{
		ServerName: "muster-up", Host: host, Port: port, JetStream: true, StoreDir: store, SyncAlways: true,
		NoSigs: true, NoLog: true,
	})
	if err != nil {
		return nil, fmt.Errorf("make NATS server: %w", err)
	}
	said := serverLog{log: log, fatal: make(chan string, 1)}
	srv.SetLogger(said, false, false)
	srv.Start()
	select {
	case why := <-said.fatal: // where the program nats-server would have ended
		err = fmt.Errorf("start NATS server: %s (see --listen and --store)", why)
	default:
		if srv.ReadyForConnections(10 * time.Second) {
			return srv, nil
		}
		err = errors.New("start NATS server: it does not listen after 10s")
	}
	srv.Shutdown()
	srv.WaitForShutdown()
	return nil, err
}

// serverLog passes on what an operator should see of the embedded server's log.
type serverLog struct {
	log   *slog.Logger
	fatal chan string // takes the first fatal message
}

func (l serverLog) Noticef(string, ...any) {}
func (l serverLog) Debugf(string, ...any)  {}
func (l serverLog) Tracef(string, ...any)  {}
func (l serverLog) Warnf(f string, v ...any) {
	l.log.Warn("nats server", "message", fmt.Sprintf(f, v...))
}
func (l serverLog) Errorf(f string, v ...any) {
	l.log.Error("nats server", "message", fmt.Sprintf(f, v...))
}
func (l serverLog) Fatalf(f string, v ...any) {
	why := fmt.Sprintf(f, v...)
	l.log.Error("nats server", "message", why)
	select {
	case l.fatal <- why:
	default:
	}
}
