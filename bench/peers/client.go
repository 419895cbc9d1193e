package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/rpc"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/wire"
)

// This file generates the load. The benchmark re-executes itself as one or more client processes,
// which run the callers, and controls them with net/rpc.

// Client is the RPC service of a client process. It is exported because net/rpc requires that.
type Client struct{ callers []*caller }

// RunArgs are the arguments of [Client.Run].
type RunArgs struct {
	Workload string        // name of one of allWorkloads
	Callers  int           // in this process
	Time     time.Duration // measuring time, without the warm-up
}

// RunReply is the result of [Client.Run]. Its fields are described at measurement.
type RunReply struct {
	Latencies []time.Duration
	Duration  time.Duration
	Total     int
}

// busyPause is how long a caller waits after Muster has rejected its request as Busy.
const busyPause = 100 * time.Millisecond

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

// Run runs a workload. A warm-up of a fifth of the measuring time comes first. A Busy reply is
// neither counted nor an error.
func (c *Client) Run(args RunArgs, reply *RunReply) error {
	w := allWorkloads[slices.IndexFunc(allWorkloads, func(w workload) bool { return w.name == args.Workload })]
	var mu sync.Mutex
	var late []time.Duration // latencies of the replies that came after the end
	begin := time.Now().Add(args.Time / 5)
	end := begin.Add(args.Time)
	err := c.forEachCaller(args.Callers, func(cl *caller) error {
		for sent := time.Now(); sent.Before(end); sent = time.Now() {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			err := w.do(cl, ctx)
			cancel()
			if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.Busy {
				time.Sleep(busyPause)
				continue
			} else if err != nil {
				return err
			}
			mu.Lock()
			reply.Total++
			switch now := time.Now(); {
			case !now.Before(end):
				late = append(late, now.Sub(sent))
			case now.After(begin):
				reply.Latencies = append(reply.Latencies, now.Sub(sent))
			}
			mu.Unlock()
		}
		return nil
	})

	reply.Duration = args.Time
	// On a slow disk, one request can outlast a short measurement, which would then show a rate of zero.
	if len(reply.Latencies) == 0 {
		reply.Latencies = late
		reply.Duration = time.Since(begin)
	}

	if m, ok := c.callers[0].store.(musterStore); ok && err == nil {
		var waited time.Duration
		waited, err = m.awaitEvents()
		reply.Duration += waited
	}
	return err
}

// Check returns an error if a record lacks a change that was acknowledged to one of this process's
// callers.
func (c *Client) Check(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if counters := c.callers[0].counters; counters != nil {
		return counters.check(ctx)
	}
	return c.forEachCaller(maxCallers, func(cl *caller) error { return cl.checkAll(ctx) })
}

// clientEnv is the environment variable that makes this program run as a client process. Its value
// is a clientConfig in JSON.
const clientEnv = "MUSTER_PEERS_JOB"

type clientConfig struct {
	Kind        kind // the system under test
	IDs         bool // changes carry request ids
	Access      access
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
	var counters *counterClient
	if cfg.Access.Ingress != "" {
		counters = newCounterClient(cfg.Access)
	} else {
		for i := range stores {
			var err error
			if stores[i], err = openStore(ctx, cfg, cfg.Access.URLs[i%len(cfg.Access.URLs)], &cache); err != nil {
				return err
			}
		}
	}
	client := &Client{}
	for i := range cfg.Callers {
		client.callers = append(client.callers, &caller{store: stores[i%len(stores)], counters: counters, id: cfg.First + i, acked: map[agent]wire.State{}})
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

// startClients starts the client processes for s, the system under test. The stop function kills them.
func startClients(ctx context.Context, s system, a access) (pool clientPool, stop func(), err error) {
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
		encoded, err := json.Marshal(clientConfig{s.kind, s.ids, a, i * maxCallers / n, maxCallers / n, connections / n})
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

// run runs w in all client processes, and checks that no acknowledged change was lost. It
// counts the CPU time of the processes in serverPIDs.
func (c clientPool) run(w workload, duration time.Duration, serverPIDs []int) (m measurement, err error) {
	replies := make([]RunReply, len(c))
	cpuBefore := cpuTime(serverPIDs)
	err = c.forEach(func(i int) error {
		return c[i].Call("Client.Run", RunArgs{w.name, w.callers / len(c), duration}, &replies[i])
	})
	m.duration, m.cpu = duration, cpuTime(serverPIDs)-cpuBefore
	for _, r := range replies {
		m.latencies, m.duration, m.total = append(m.latencies, r.Latencies...), max(m.duration, r.Duration), m.total+r.Total
	}
	return m, errors.Join(err, c.forEach(func(i int) error { return c[i].Call("Client.Check", struct{}{}, nil) }))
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
