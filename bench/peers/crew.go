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

// callers ask at once, over so many connections; both are shared out among client processes.
const (
	callers     = 64
	connections = 4
)

// line is a column of the table: what each caller does over and over.
type line struct {
	name    string
	callers int
	do      func(*caller, context.Context) error
	figure  func(took []time.Duration, during time.Duration) float64
}

// rate is requests a second.
func rate(took []time.Duration, during time.Duration) float64 {
	return float64(len(took)) / during.Seconds()
}

// p50 is how long the median request took, in µs. If none was answered, that is all the time there was.
func p50(took []time.Duration, during time.Duration) float64 {
	if len(took) == 0 {
		return float64(during.Microseconds())
	}
	return float64(median(took).Microseconds())
}

var lines = []line{
	{"own records", callers, (*caller).changeOwn, rate},
	{"one record", callers, (*caller).changeShared, rate},
	{"reads", callers, (*caller).readOwn, rate},
	{"one caller, p50 in µs", 1, (*caller).changeOwn, p50},
}

// caller changes agents that nobody else changes, in a record of its own and in one that all share. So it knows what each must be.
type caller struct {
	store
	id     int
	turn   int
	agents map[agent]wire.State // as they were acknowledged
}

type agent struct{ record, name string }

// ownAgents is how many a caller's own record holds. The shared one holds one of each caller.
const (
	ownAgents = 8
	shared    = "shared"
)

func (c *caller) own() string { return "own" + strconv.Itoa(c.id) }

func (c *caller) changeOwn(ctx context.Context) error {
	c.turn++
	return c.toggle(ctx, agent{c.own(), "agent" + strconv.Itoa(c.turn%ownAgents)})
}

func (c *caller) changeShared(ctx context.Context) error {
	return c.toggle(ctx, agent{shared, "agent" + strconv.Itoa(c.id)})
}

func (c *caller) readOwn(ctx context.Context) error { return c.check(ctx, c.own()) }

// checkAll reads the records that the caller changed.
func (c *caller) checkAll(ctx context.Context) error {
	for _, record := range []string{c.own(), shared} {
		for a := range c.agents {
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

// toggle gives an agent its other state. If that changes nothing, the last change was lost.
func (c *caller) toggle(ctx context.Context, a agent) error {
	next := wire.Up
	if c.agents[a] == wire.Up {
		next = wire.Paused
	}
	_, known := c.agents[a]
	delete(c.agents, a) // until it is acknowledged
	changed, err := c.change(ctx, a.record, a.name, next)
	if err != nil {
		return err
	}
	c.agents[a] = next
	if !changed && known {
		return fmt.Errorf("a change of %s in record %s was acknowledged and lost", a.name, a.record)
	}
	return nil
}

// check reads a record and compares it with what was acknowledged.
func (c *caller) check(ctx context.Context, record string) error {
	there, err := c.read(ctx, record)
	if err != nil {
		return err
	}
	for a, state := range c.agents {
		if a.record == record && there[a.name].State != state {
			return fmt.Errorf("%s in record %s is %q, acknowledged was %q", a.name, record, there[a.name].State, state)
		}
	}
	return nil
}

// Crew is the callers of one client process.
type Crew struct{ callers []*caller }

// Shift is which line a crew works on, and for how long.
type Shift struct {
	Line int
	Time time.Duration
}

// requestLimit is how long a request may take.
const requestLimit = 10 * time.Second

// all has the first callers do something at once, and returns the first failure.
func (c *Crew) all(callers int, do func(*caller) error) error {
	var wg sync.WaitGroup
	var failure atomic.Pointer[error]
	for _, one := range c.callers[:min(callers, len(c.callers))] {
		wg.Go(func() {
			if err := do(one); err != nil {
				failure.CompareAndSwap(nil, &err)
			}
		})
	}
	wg.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Work does a shift and tells how long each request took that was answered in it. It begins a fifth of its time earlier.
func (c *Crew) Work(s Shift, took *[]time.Duration) error {
	var mu sync.Mutex
	begin := time.Now().Add(s.Time / 5)
	end := begin.Add(s.Time)
	return c.all(lines[s.Line].callers, func(one *caller) error {
		var own []time.Duration
		for sent := time.Now(); sent.Before(end); sent = time.Now() {
			ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
			err := lines[s.Line].do(one, ctx)
			cancel()
			if err != nil {
				return err
			}
			if now := time.Now(); now.After(begin) && now.Before(end) {
				own = append(own, now.Sub(sent))
			}
		}
		mu.Lock()
		defer mu.Unlock()
		*took = append(*took, own...)
		return nil
	})
}

// Check reads all records that the crew changed.
func (c *Crew) Check(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	return c.all(callers, func(one *caller) error { return one.checkAll(ctx) })
}

// crewJob is the variable of the environment that makes this program a client process. Its value is a job.
const crewJob = "MUSTER_PEERS_JOB"

type job struct {
	Kind        kind
	URL         string
	First       int // the id of its first caller
	Callers     int
	Connections int
}

// serveCrew is a client process: it is told over standard input what to do, and ends with it.
func serveCrew(encoded string) error {
	var j job
	if err := json.Unmarshal([]byte(encoded), &j); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	var seen sync.Map
	stores := make([]store, j.Connections)
	for i := range stores {
		var err error
		if stores[i], err = dial(ctx, j.Kind, j.URL, &seen); err != nil {
			return err
		}
	}
	crew := &Crew{}
	for i := range j.Callers {
		crew.callers = append(crew.callers, &caller{store: stores[i%len(stores)], id: j.First + i, agents: map[agent]wire.State{}})
	}
	server := rpc.NewServer()
	if err := server.Register(crew); err != nil {
		return err
	}
	server.ServeConn(pipe{os.Stdin, os.Stdout})
	return nil
}

// crews are all client processes of a system.
type crews []*rpc.Client

// hire starts the client processes of a system.
func hire(ctx context.Context, s system, url string) (all crews, dismiss func(), err error) {
	ctx, kill := context.WithCancel(ctx)
	var running sync.WaitGroup
	dismiss = func() { kill(); running.Wait() }
	defer func() {
		if err != nil {
			dismiss()
		}
	}()
	self, err := os.Executable()
	if err != nil {
		return nil, nil, err
	}
	n := s.crews()
	for i := range n {
		encoded, err := json.Marshal(job{s.kind, url, i * callers / n, callers / n, connections / n})
		if err != nil {
			return nil, nil, err
		}
		cmd := exec.CommandContext(ctx, self)
		cmd.Env, cmd.Stderr = append(os.Environ(), crewJob+"="+string(encoded)), os.Stderr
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
		running.Go(func() { cmd.Wait() }) //nolint:errcheck // it is killed
		all = append(all, rpc.NewClient(pipe{out, in}))
	}
	return all, dismiss, nil
}

// work has all crews do a line, checks that every acknowledged change is there, and returns its figure.
func (c crews) work(line int, during time.Duration) (figure float64, err error) {
	took := make([][]time.Duration, len(c))
	err = c.all(func(i int) error { return c[i].Call("Crew.Work", Shift{line, during}, &took[i]) })
	figure = lines[line].figure(slices.Concat(took...), during)
	return figure, errors.Join(err, c.all(func(i int) error { return c[i].Call("Crew.Check", struct{}{}, nil) }))
}

func (c crews) all(do func(i int) error) error {
	errs := make([]error, len(c))
	var wg sync.WaitGroup
	for i := range c {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
