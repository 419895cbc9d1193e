package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"muster/wire"
)

// This file defines the work that the benchmark gives to each system. Callers are goroutines that
// send one request at a time and verify that no acknowledged change is lost.

// Total numbers of callers and connections. They are divided evenly among the client processes.
const (
	callers     = 64
	maxCallers  = 512
	connections = 4
)

// workload is a column of the results table: an operation that each caller repeats.
type workload struct {
	name         string
	callers      int
	do           func(*caller, context.Context) error
	summarize    func(measurement) float64 // computes the value shown in the table
	countsFsyncs bool                      // counting slows the servers, so it gets a run of its own
	detailed     bool                      // the table also shows its latencies and CPU time
}

var (
	ownRecords  = workload{name: "own records", callers: callers, do: (*caller).changeOwn, summarize: rate}
	overload    = workload{name: "512 callers", callers: maxCallers, do: (*caller).changeOwn, summarize: rate}
	conflicting = workload{name: "5 % conflicts", callers: callers, do: (*caller).changeWithConflicts, summarize: rate}
	oneRecord   = workload{name: "one record", callers: callers, do: (*caller).changeShared, summarize: rate}
	reads       = workload{name: "reads", callers: callers, do: (*caller).readOwn, summarize: rate}
	oneCaller   = workload{name: "one caller, p50 in µs", callers: 1, do: (*caller).changeOwn, summarize: p50}
	fsyncs      = workload{name: "fsyncs per change", callers: callers, do: (*caller).changeOwn, summarize: fsyncsPerRequest, countsFsyncs: true}

	allWorkloads = []workload{ownRecords, overload, conflicting, oneRecord, reads, oneCaller, fsyncs, ownCounters, oneCounter}
)

// columns returns the table's columns for the given workloads. A detailed workload has several,
// which summarize the same measurement.
func columns(workloads ...workload) (all []workload) {
	for _, w := range workloads {
		if all = append(all, w); w.detailed {
			all = append(all,
				workload{name: w.name + ", p50 in µs", summarize: p50},
				workload{name: w.name + ", p99 in µs", summarize: p99},
				workload{name: w.name + ", CPU µs per change", summarize: cpuPerRequest})
		}
	}
	return all
}

// measurement is the result of running a workload once.
type measurement struct {
	latencies []time.Duration // of the requests that completed in the measuring time
	duration  time.Duration   // the measuring time, plus the time that events then needed to catch up
	total     int             // successful requests, including those of the warm-up
	fsyncs    int             // by all servers, for the total number of requests
	cpu       time.Duration   // of all servers and their children, for the total number of requests
}

// rate returns the number of requests per second.
func rate(m measurement) float64 { return float64(len(m.latencies)) / m.duration.Seconds() }

// p50 returns the median latency in µs, or the whole duration if no request completed.
func p50(m measurement) float64 {
	if len(m.latencies) == 0 {
		return float64(m.duration.Microseconds())
	}
	return float64(median(m.latencies).Microseconds())
}

// p99 returns the 99th percentile of the latency in µs, or the whole duration if no request completed.
func p99(m measurement) float64 {
	if len(m.latencies) == 0 {
		return float64(m.duration.Microseconds())
	}
	return float64(slices.Sorted(slices.Values(m.latencies))[len(m.latencies)*99/100].Microseconds())
}

func cpuPerRequest(m measurement) float64 {
	return float64(m.cpu.Microseconds()) / float64(max(m.total, 1))
}

func fsyncsPerRequest(m measurement) float64 { return float64(m.fsyncs) / float64(max(m.total, 1)) }

// caller changes agents in its own record and in a record that all callers share. No other caller
// changes the same agents, so it can predict their states.
type caller struct {
	store                     // connection to the system under test; provides change and read
	counters   *counterClient // set instead of store for the counter's workloads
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

// changeWithConflicts is like changeOwn, but another writer precedes one change in 20. A system
// that caches revisions then fails its compare-and-set and has to reread the record.
func (c *caller) changeWithConflicts(ctx context.Context) error {
	if c.ownChanges > 0 && rand.N(20) == 0 {
		if err := c.rewrite(ctx, c.ownRecord()); err != nil {
			return err
		}
	}
	return c.changeOwn(ctx)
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
