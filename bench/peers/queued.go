package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/ctxtime"
	"muster/internal/parallel"
	"muster/wire"
)

// This file deploys and observes the function that the commands backlog and chains measure.

//go:embed queued.js
var queuedSource string

const (
	queuedName = "queued"
	// queuedStorage gives the function and the triggers stream room for the deepest backlog.
	queuedStorage = "40GB"
	// stallLimit is how long a request or a chain may go without success.
	stallLimit = 30 * time.Second
)

// nodeOptions holds the flags that backlog and chains share.
type nodeOptions struct {
	muster string
	logs   string
}

func (o *nodeOptions) register(flags *flag.FlagSet) {
	flags.StringVar(&o.muster, "muster", "", "`path` of the binary to measure (default: build this checkout)")
	flags.StringVar(&o.logs, "logs", "", "keep the nodes' logs in this `directory`")
}

// build builds this checkout unless a binary was named. remove deletes the build.
func (o *nodeOptions) build(ctx context.Context) (remove func(), err error) {
	if o.muster != "" {
		return func() {}, checkExecutable(o.muster)
	}

	dir, err := os.MkdirTemp("", "muster-peers-")
	if err != nil {
		return nil, err
	}
	remove = func() { _ = os.RemoveAll(dir) } // the directory is temporary

	o.muster = filepath.Join(dir, "muster")
	out, err := exec.CommandContext(ctx, "go", "build", "-o", o.muster, "muster/cmd/muster").CombinedOutput()
	if err != nil {
		remove()
		return nil, fmt.Errorf("build muster (run this with go -C bench/peers run .): %w\n%s", err, out)
	}
	return remove, nil
}

// queuedFunction is the function of queued.js, on nodes with a new store.
type queuedFunction struct {
	servers *servers
	muster  string
	admin   string     // path of the admin's context
	nc      *nats.Conn // the operator's
	js      jetstream.JetStream
}

// startQueued starts the nodes and deploys the function, whose fetches go to origin. The name of the
// setup names the directory of its logs.
func (o nodeOptions) startQueued(ctx context.Context, s setup, origin http.Handler) (*queuedFunction, error) {
	s.dir = diskDir()
	group, err := newServers(s)
	if err != nil {
		return nil, err
	}

	f := &queuedFunction{servers: group, muster: o.muster}
	if err := f.start(ctx, o.logs, origin); err != nil {
		group.stop()
		return nil, err
	}
	return f, nil
}

func (f *queuedFunction) start(ctx context.Context, logs string, origin http.Handler) error {
	if logs != "" {
		if err := f.servers.keepLogsIn(logs); err != nil {
			return err
		}
	}

	a, err := f.servers.startNodes(ctx, f.muster, "--max-file-store", queuedStorage)
	if err != nil {
		return err
	}
	f.admin = a.Admin

	operator, admin, err := a.connect(a.URLs[0])
	if err != nil {
		return err
	}
	mock := httptest.NewServer(origin)
	f.servers.stops = append(f.servers.stops, operator.Close, admin.Close, mock.Close)

	f.nc = operator
	f.js, err = jetstream.New(admin)
	if err != nil {
		return err
	}

	file := filepath.Join(f.servers.dir, "queued.js")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(queuedSource, "ORIGIN", mock.URL)), 0o600); err != nil {
		return err
	}
	if err := f.asAdmin(ctx, "function", "grant", queuedName, "--origins", mock.URL, "--subjects", queuedName+".*"); err != nil {
		return err
	}
	return f.asAdmin(ctx, "function", "deploy", file)
}

func (f *queuedFunction) asAdmin(ctx context.Context, args ...string) error {
	_, err := runMuster(ctx, f.muster, append(args, "--context", f.admin)...)
	return err
}

// callQueued requests an op, and repeats the request while its error is retryable. The request must
// be idempotent.
func callQueued[Reply, Body any](ctx context.Context, f *queuedFunction, op, key string, body Body) (*Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()

	for {
		reply, err := client.Call[Reply](ctx, f.nc, queuedName, op, key, body)
		if err == nil {
			return reply, nil
		}
		if !wire.AsError(err).Retryable() || !ctxtime.Sleep(ctx, busyPause) {
			return nil, fmt.Errorf("%s %s: %w", op, key, err)
		}
	}
}

func keyName(i int) string { return "k" + strconv.Itoa(i) }

// tally counts items of work, and adds up their numbers.
type tally struct {
	Count int `json:"count"`
	Sum   int `json:"sum"`
}

// add adds the items from first up to end, excluding end.
func (t *tally) add(first, end int) {
	t.Count += end - first
	t.Sum += (first + end - 1) * (end - first) / 2
}

// check returns an error if t cannot be the finished part of queued.
func (t tally) check(queued tally) error {
	if t.Count >= queued.Count && t != queued {
		return fmt.Errorf("work was lost or repeated: queued %+v, finished %+v", queued, t)
	}
	return nil
}

// progress is the finished work at a point in time.
type progress struct {
	tally
	at time.Time // the mean time of the reads
}

// observe reads the finished work from the records of the first keys.
func (f *queuedFunction) observe(ctx context.Context, keys int) (progress, error) {
	type view struct {
		Record struct {
			tally
			Failure string `json:"failure"`
		} `json:"record"`
	}

	var mu sync.Mutex
	var total tally
	var delays time.Duration
	began := time.Now()

	err := parallel.ForEach(keys, keys, func(i int) error {
		reply, err := callQueued[view](ctx, f, "view", keyName(i), struct{}{})
		if failure, ok := errors.AsType[*wire.Error](err); ok && failure.Code == wire.RecordNotFound {
			reply, err = &view{}, nil
		}
		if err != nil {
			return err
		}
		if reply.Record.Failure != "" {
			return fmt.Errorf("a fetch of %s failed: %s", keyName(i), reply.Record.Failure)
		}

		mu.Lock()
		defer mu.Unlock()

		total.Count += reply.Record.Count
		total.Sum += reply.Record.Sum
		delays += time.Since(began)
		return nil
	})
	return progress{total, began.Add(delays / time.Duration(keys))}, err
}

// watch observes the keys until the queued work is finished, or for limit after from. It reads about
// once a second, and more often near the expected end.
func (f *queuedFunction) watch(ctx context.Context, keys int, queued tally, from progress, limit time.Duration) (progress, error) {
	const shortestPause = 20 * time.Millisecond
	deadline := from.at.Add(limit)
	pause := 150 * time.Millisecond

	for ctxtime.Sleep(ctx, min(pause, time.Until(deadline))) {
		now, err := f.observe(ctx, keys)
		if err != nil {
			return now, err
		}
		if now.Count >= queued.Count || now.at.After(deadline) {
			return now, now.check(queued)
		}

		elapsed := now.at.Sub(from.at)
		remaining := elapsed * time.Duration(queued.Count-now.Count) / time.Duration(max(1, now.Count-from.Count))
		pause = max(shortestPause, min(remaining*2/3, elapsed, time.Second))
	}
	return progress{}, ctx.Err()
}

// rateSince returns the items per second between two observations.
func (p progress) rateSince(from progress) float64 {
	return float64(p.Count-from.Count) / p.at.Sub(from.at).Seconds()
}

func (f *queuedFunction) checkNoDeadLetter(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()

	stream, err := f.js.Stream(ctx, wire.StreamDead)
	if err != nil {
		return fmt.Errorf("count the dead letters: %w", err)
	}
	if n := stream.CachedInfo().State.Msgs; n > 0 {
		return fmt.Errorf("%d items became dead letters", n)
	}
	return nil
}
