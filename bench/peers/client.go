package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"muster/wire"
)

// This file generates the load of a benchmark that compares Muster with etcd and plain NATS KV. The
// benchmark re-executes itself as one or more client processes and controls them with net/rpc. Each
// client process runs callers: goroutines that send one request at a time and verify that no
// acknowledged change is lost. A record is one stored value, which maps the names of agents
// (workloads) to their desired states.

// Total numbers of callers and connections. Both are divided evenly among the client processes.
const (
	callers     = 64
	connections = 4
)

// workload is a column of the results table: an operation that each caller repeats.
type workload struct {
	name      string
	callers   int // the most callers in each client process that run the workload
	do        func(*caller, context.Context) error
	summarize func(latencies []time.Duration, duration time.Duration) float64 // computes the value shown in the table
}

// rate returns the number of requests per second.
func rate(latencies []time.Duration, duration time.Duration) float64 {
	return float64(len(latencies)) / duration.Seconds()
}

// p50 returns the median latency in µs, or the whole duration if no request completed.
func p50(latencies []time.Duration, duration time.Duration) float64 {
	if len(latencies) == 0 {
		return float64(duration.Microseconds())
	}
	return float64(median(latencies).Microseconds())
}

var workloads = []workload{
	{"own records", callers, (*caller).changeOwn, rate},
	{"one record", callers, (*caller).changeShared, rate},
	{"reads", callers, (*caller).readOwn, rate},
	{"one caller, p50 in µs", 1, (*caller).changeOwn, p50},
}

// caller changes agents in its own record and in a record that all callers share. No other caller
// changes the same agents, so it can predict their states.
type caller struct {
	store      // connection to the system under test; provides change and read
	id         int
	ownChanges int                  // number of changes to its own record; selects the next agent
	acked      map[agent]wire.State // last acknowledged state of each agent
}

type agent struct{ record, name string }

const (
	ownAgents    = 8        // agents in a caller's own record
	sharedRecord = "shared" // holds one agent per caller
)

func (c *caller) ownRecord() string { return "own" + strconv.Itoa(c.id) }

func (c *caller) changeOwn(ctx context.Context) error {
	c.ownChanges++
	return c.toggle(ctx, agent{c.ownRecord(), "agent" + strconv.Itoa(c.ownChanges%ownAgents)})
}

func (c *caller) changeShared(ctx context.Context) error {
	return c.toggle(ctx, agent{sharedRecord, "agent" + strconv.Itoa(c.id)})
}

func (c *caller) readOwn(ctx context.Context) error { return c.check(ctx, c.ownRecord()) }

// checkAll calls check for each record in which the caller has an acknowledged change.
func (c *caller) checkAll(ctx context.Context) error {
	for _, record := range []string{c.ownRecord(), sharedRecord} {
		for a := range c.acked {
			if a.record == record {
				if err := c.check(ctx, record); err != nil {
					return err
				}
				break
			}
		}
	}
	return nil
}

// toggle switches an agent between the states up and paused. If an earlier change of the agent was
// acknowledged and the store reports that this one changed nothing, the earlier change was lost,
// and toggle returns an error.
func (c *caller) toggle(ctx context.Context, a agent) error {
	next := wire.Up
	if c.acked[a] == wire.Up {
		next = wire.Paused
	}
	_, wasAcked := c.acked[a]
	delete(c.acked, a) // the state is unknown until the change is acknowledged
	changed, err := c.change(ctx, a.record, a.name, next)
	if err != nil {
		return err
	}
	c.acked[a] = next
	if !changed && wasAcked {
		return fmt.Errorf("a change of %s in record %s was acknowledged and lost", a.name, a.record)
	}
	return nil
}

// check reads a record and compares it with the acknowledged states.
func (c *caller) check(ctx context.Context, record string) error {
	stored, err := c.read(ctx, record)
	if err != nil {
		return err
	}
	for a, state := range c.acked {
		if a.record == record && stored[a.name].State != state {
			return fmt.Errorf("%s in record %s is %q, but %q was acknowledged", a.name, record, stored[a.name].State, state)
		}
	}
	return nil
}

// Client is the RPC service of a client process. It is exported because net/rpc requires that.
type Client struct{ callers []*caller }

// RunArgs are the arguments of [Client.Run].
type RunArgs struct {
	Workload int           // index into workloads
	Time     time.Duration // measuring time, without the warm-up
}

// requestTimeout limits one request, and also the setup and the final check of a client process.
const requestTimeout = 10 * time.Second

// forEachCaller calls do concurrently for the first n callers of this process, or for all if there
// are fewer, and returns the first error.
func (c *Client) forEachCaller(n int, do func(*caller) error) error {
	var wg sync.WaitGroup
	var firstErr atomic.Pointer[error]
	for _, cl := range c.callers[:min(n, len(c.callers))] {
		wg.Go(func() {
			if err := do(cl); err != nil {
				firstErr.CompareAndSwap(nil, &err)
			}
		})
	}
	wg.Wait()
	if err := firstErr.Load(); err != nil {
		return *err
	}
	return nil
}

// Run runs a workload and returns the latency of each request that completed in the measuring time.
// A warm-up of a fifth of that time comes first.
func (c *Client) Run(args RunArgs, latencies *[]time.Duration) error {
	var mu sync.Mutex
	begin := time.Now().Add(args.Time / 5)
	end := begin.Add(args.Time)
	return c.forEachCaller(workloads[args.Workload].callers, func(cl *caller) error {
		var measured []time.Duration
		for sent := time.Now(); sent.Before(end); sent = time.Now() {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			err := workloads[args.Workload].do(cl, ctx)
			cancel()
			if err != nil {
				return err
			}
			if now := time.Now(); now.After(begin) && now.Before(end) {
				measured = append(measured, now.Sub(sent))
			}
		}
		mu.Lock()
		defer mu.Unlock()
		*latencies = append(*latencies, measured...)
		return nil
	})
}

// Check returns an error if a record lacks a change that was acknowledged to one of this process's
// callers.
func (c *Client) Check(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return c.forEachCaller(callers, func(cl *caller) error { return cl.checkAll(ctx) })
}

// clientEnv is the environment variable that makes this program run as a client process. Its value
// is a clientConfig in JSON.
const clientEnv = "MUSTER_PEERS_JOB"

type clientConfig struct {
	Kind        kind // the system under test
	URL         string
	First       int // ID of the process's first caller
	Callers     int
	Connections int
}

// serveClient is the main function of a client process. It serves RPCs on standard input and output
// until the input is closed.
func serveClient(encoded string) error {
	var cfg clientConfig
	if err := json.Unmarshal([]byte(encoded), &cfg); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	var cache sync.Map // the records that this process last wrote; used only for etcd
	stores := make([]store, cfg.Connections)
	for i := range stores {
		var err error
		if stores[i], err = dial(ctx, cfg.Kind, cfg.URL, &cache); err != nil {
			return err
		}
	}
	client := &Client{}
	for i := range cfg.Callers {
		client.callers = append(client.callers, &caller{store: stores[i%len(stores)], id: cfg.First + i, acked: map[agent]wire.State{}})
	}
	server := rpc.NewServer()
	if err := server.Register(client); err != nil {
		return err
	}
	server.ServeConn(pipe{os.Stdin, os.Stdout})
	return nil
}

// clientPool holds an RPC connection to each client process of a system.
type clientPool []*rpc.Client

// startClients starts the client processes for s, the system under test, whose server is at url.
// The stop function kills the processes.
func startClients(ctx context.Context, s system, url string) (pool clientPool, stop func(), err error) {
	ctx, kill := context.WithCancel(ctx)
	var running sync.WaitGroup
	stop = func() { kill(); running.Wait() }
	defer func() {
		if err != nil {
			stop()
		}
	}()
	self, err := os.Executable()
	if err != nil {
		return nil, nil, err
	}
	n := s.clientProcesses()
	for i := range n {
		encoded, err := json.Marshal(clientConfig{s.kind, url, i * callers / n, callers / n, connections / n})
		if err != nil {
			return nil, nil, err
		}
		cmd := exec.CommandContext(ctx, self)
		cmd.Env, cmd.Stderr = append(os.Environ(), clientEnv+"="+string(encoded)), os.Stderr
		in, err := cmd.StdinPipe()
		if err != nil {
			return nil, nil, err
		}
		out, err := cmd.StdoutPipe()
		if err != nil {
			return nil, nil, err
		}
		if err := cmd.Start(); err != nil {
			return nil, nil, err
		}
		running.Go(func() { cmd.Wait() }) //nolint:errcheck // the process is killed, so Wait always fails
		pool = append(pool, rpc.NewClient(pipe{out, in}))
	}
	return pool, stop, nil
}

// run runs the workload with the given index in all client processes, checks that no acknowledged
// change was lost, and returns the value for the table.
func (c clientPool) run(index int, duration time.Duration) (value float64, err error) {
	latencies := make([][]time.Duration, len(c))
	err = c.forEach(func(i int) error { return c[i].Call("Client.Run", RunArgs{index, duration}, &latencies[i]) })
	value = workloads[index].summarize(slices.Concat(latencies...), duration)
	return value, errors.Join(err, c.forEach(func(i int) error { return c[i].Call("Client.Check", struct{}{}, nil) }))
}

// forEach calls do concurrently with the index of each client process, and joins the errors.
func (c clientPool) forEach(do func(i int) error) error {
	errs := make([]error, len(c))
	var wg sync.WaitGroup
	for i := range c {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
