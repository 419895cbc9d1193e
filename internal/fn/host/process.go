package host

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	ossignal "os/signal"
	"sync"
	"syscall"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"muster/internal/custom"
	"muster/internal/dial"
	"muster/internal/fn/core"
	"muster/internal/fn/fetch"
	"muster/internal/gctune"
	"muster/runtime"
)

// Config holds the settings of a replica.
type Config struct {
	dial.Flags
	HTTP string // address for /livez, /readyz and /metrics
	Log  *slog.Logger
	Out  io.Writer // gets one line when the replica is ready
}

// Exit codes, as of the muster command.
const (
	exitUsage = 2
	exitFault = 6
)

// Main runs a replica that is configured by the command line, and returns the exit code.
func Main(def *core.Function) int {
	c := Config{Out: os.Stdout}
	flag.StringVar(&c.NATS, "nats", "", "comma-separated NATS server `URLs` (default: $NATS_URL, then the NATS context, then localhost)")
	flag.StringVar(&c.Creds, "creds", "", "NATS credentials `file` (default: $NATS_CREDS, then the NATS context)")
	flag.StringVar(&c.Context, "context", "", "NATS context, as a `name` or a file (default: $NATS_CONTEXT, then the selected context)")
	flag.StringVar(&c.TLSCA, "tlsca", "", "`file` with the servers' CA certificate (default: $NATS_CA, then the NATS context)")
	flag.StringVar(&c.Inbox, "inbox-prefix", "", "`prefix` of reply subjects (default: $MUSTER_INBOX_PREFIX, then the NATS context)")
	flag.StringVar(&c.HTTP, "http", "127.0.0.1:0", "`address` for /livez, /readyz and /metrics; port 0 picks a free port")
	level := flag.String("log-level", cmp.Or(os.Getenv("MUSTER_LOG_LEVEL"), "info"), "minimum `level` to log: debug, info, warn or error")
	format := flag.String("log-format", cmp.Or(os.Getenv("MUSTER_LOG_FORMAT"), "text"), "`format` of log lines: text or json")
	flag.Parse()
	fail := func(code int, err error) int {
		fmt.Fprintf(os.Stderr, "%s: %v\n", def.Name, err)
		return code
	}
	var err error
	if c.Log, err = newLogger(*level, *format); err != nil {
		return fail(exitUsage, err)
	} else if flag.NArg() > 0 {
		return fail(exitUsage, errors.New("it takes no arguments; see --help, and call its ops with: muster "+def.Name+" OP"))
	}
	gctune.Start()
	ctx, stop := ossignal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process
	err = Run(ctx, def, c)
	if _, isSetting := errors.AsType[dial.SettingError](err); isSetting {
		return fail(exitUsage, err)
	} else if err != nil {
		return fail(exitFault, err)
	}
	return 0
}

func newLogger(level, format string) (*slog.Logger, error) {
	var minimum slog.Level
	options := &slog.HandlerOptions{Level: &minimum}
	switch {
	case minimum.UnmarshalText([]byte(level)) != nil:
		return nil, errors.New("--log-level must be debug, info, warn or error")
	case format == "text":
		return slog.New(slog.NewTextHandler(os.Stderr, options)), nil
	case format == "json":
		return slog.New(slog.NewJSONHandler(os.Stderr, options)), nil
	}
	return nil, errors.New("--log-format must be text or json")
}

// Run serves a function until ctx ends, and then shuts down gracefully.
func Run(ctx context.Context, def *core.Function, c Config) (err error) {
	if err := def.Err(); err != nil {
		return err
	}
	if def.Fetcher == nil {
		def.Fetcher = fetch.New(fetch.FromEnv, nil)
	}
	inbox := func(*nats.Options) string { return custom.Inbox(def.Name) }
	dialAs := func(options ...nats.Option) (*nats.Conn, error) { return c.Dial(inbox, options...) }
	r, err := Open(ctx, def, Options{Dial: dialAs, Log: c.Log, Version: version()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	r.Metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	http, err := runtime.ListenHTTP(c.HTTP, r.Metrics, r.checks)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, http.Close()) }()
	c.Log.Info("http", "address", http.Addr)
	if err := r.Serve(ctx); err != nil {
		return err
	}
	return r.Run(ctx, sync.OnceFunc(func() {
		fmt.Fprintf(c.Out, "ready nats=%s http=http://%s\n", r.bus.Conn().ConnectedUrlRedacted(), http.Addr)
	}))
}

// version returns a SemVer that tells builds apart: it ends in the start of the executable's SHA-256.
var version = sync.OnceValue(func() string {
	const base = "0.0.0"
	path, _ := os.Executable() // Open then fails
	file, err := os.Open(path)
	if err != nil {
		return base
	}
	defer func() { _ = file.Close() }() // it was only read
	digest := sha256.New()
	if _, err := io.Copy(digest, file); err != nil {
		return base
	}
	return fmt.Sprintf("%s+%.6x", base, digest.Sum(nil))
})
