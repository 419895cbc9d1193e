package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/parallel"
)

const (
	// shortChain is a number of steps that the hop limit of every release allows.
	shortChain = 15
	// stepBytes is the body of each fetch. Muster stores it, so at least that much passes through the quota.
	stepBytes = 512
	// cleanupTime is how long syncs are still counted after a chain, to include deferred deletions.
	cleanupTime = 2500 * time.Millisecond
)

// chainsBench is the command chains. In a chain, the result of each fetch makes the next fetch.
type chainsBench struct {
	nodeOptions
	baseline  string
	nodes     int
	chains    int
	rounds    int
	time      time.Duration
	loneSteps int
	quotaMiB  int
	passes    int
	out       io.Writer
}

func runChains(ctx context.Context, args []string, out io.Writer) error {
	b := chainsBench{out: out}

	flags := flag.NewFlagSet("chains", flag.ExitOnError)
	b.register(flags)
	flags.StringVar(&b.baseline, "baseline", "", "`path` of a binary to compare with")
	flags.IntVar(&b.nodes, "nodes", 1, "size of the cluster")
	flags.IntVar(&b.chains, "chains", callers, "number of concurrent chains")
	flags.IntVar(&b.rounds, "rounds", 3, "number of times each rate is measured; the table shows medians")
	flags.DurationVar(&b.time, "time", 3*time.Second, "time for which chains are restarted in a round")
	flags.IntVar(&b.loneSteps, "lone", 500, "`steps` of the lone chain whose syncs are counted")
	flags.IntVar(&b.quotaMiB, "quota", 16, "the small quota, in `MiB`; at least 4")
	flags.IntVar(&b.passes, "passes", 3, "how many times the small quota passes through; 0 leaves that out")

	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || min(b.nodes, b.chains, b.rounds, b.loneSteps, b.quotaMiB) < 1 || b.time <= 0 {
		return errors.New("positional arguments are not accepted, and numbers and times must be greater than 0")
	}

	remove, err := b.build(ctx)
	if err != nil {
		return err
	}
	defer remove()

	return b.run(ctx)
}

func (b *chainsBench) run(ctx context.Context) error {
	var baselines []*chainStore
	if b.baseline != "" {
		baseline, err := b.start(ctx, "baseline", b.baseline, shortChain)
		if err != nil {
			return err
		}
		defer baseline.servers.stop()
		baselines = append(baselines, baseline)
	}

	fresh, err := b.start(ctx, "Muster", b.muster, b.loneSteps)
	if err != nil {
		return err
	}
	err = b.compare(ctx, "new store", append(baselines, fresh))
	fresh.servers.stop()
	if err != nil || b.passes <= 0 {
		return err
	}

	used, err := b.start(ctx, "Muster", b.muster, b.loneSteps)
	if err != nil {
		return err
	}
	defer used.servers.stop()

	if err := b.passQuota(ctx, used); err != nil {
		return err
	}
	return b.compare(ctx, fmt.Sprintf("after %d times a quota of %d MiB", b.passes, b.quotaMiB), append(baselines, used))
}

// start starts a store, and warms it up with one chain.
func (b *chainsBench) start(ctx context.Context, name, binary string, loneSteps int) (*chainStore, error) {
	s := &chainStore{name: name, loneSteps: loneSteps, chains: map[string]*chain{}}
	for i := range b.chains {
		s.chains[keyName(i)] = &chain{ended: make(chan struct{}, 1)}
	}

	options := nodeOptions{muster: binary, logs: b.logs}
	f, err := options.startQueued(ctx, setup{name: "chains-" + name, members: b.nodes}, s)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	s.queuedFunction = f

	if _, err := s.run(ctx, 1, shortChain, never); err != nil {
		f.servers.stop()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return s, nil
}

// passQuota sets the small quota, and runs chains without a pause until it has passed through.
func (b *chainsBench) passQuota(ctx context.Context, s *chainStore) error {
	if err := s.asAdmin(ctx, "function", "quota", queuedName, fmt.Sprint(b.quotaMiB, "MB")); err != nil {
		return err
	}

	steps := (b.quotaMiB << 20) / stepBytes
	for pass := 1; pass <= b.passes; pass++ {
		rate, err := s.run(ctx, b.chains, shortChain, func(started int) bool { return started < steps })
		if err != nil {
			return fmt.Errorf("pass %d through the quota: %w", pass, err)
		}
		fmt.Fprintf(b.out, "pass %d through the quota: %d steps, %s a second\n", pass, steps, formatNumber(rate))
	}
	return nil
}

// compare measures the stores in turns, and prints a table.
func (b *chainsBench) compare(ctx context.Context, title string, stores []*chainStore) error {
	syncs := workload{name: "syncs per step of a lone chain"}
	rates := workload{name: fmt.Sprintf("steps per second of %d chains", b.chains)}
	t := table{title: title, workloads: []workload{syncs, rates}, results: map[cell]*result{}}
	defer func() { fmt.Fprintf(b.out, "\n%s\n", t.markdown()) }()

	for _, s := range stores {
		t.systems = append(t.systems, system{name: s.name})

		stopCounting := countFsyncs(ctx, s.servers.storePIDs)
		before := s.started.Count
		_, err := s.run(ctx, 1, s.loneSteps, func(started int) bool { return started < b.loneSteps })
		ctxtime.Sleep(ctx, cleanupTime)
		if n, counted := stopCounting(); counted {
			t.add(cell{s.name, syncs.name}, float64(n)/float64(s.started.Count-before), err)
		}
		if err != nil {
			return fmt.Errorf("%s, a lone chain: %w", s.name, err)
		}
	}

	for range b.rounds {
		for _, s := range stores {
			end := time.Now().Add(b.time)
			rate, err := s.run(ctx, b.chains, shortChain, func(int) bool { return time.Now().Before(end) })
			t.add(cell{s.name, rates.name}, rate, err)
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return nil
}

// chainStore runs chains on one store. It is also the origin of their fetches, and so learns without
// polling when a chain has reached its last step.
type chainStore struct {
	*queuedFunction
	name      string
	loneSteps int               // after which the lone chain must be restarted
	chains    map[string]*chain // by key

	mu      sync.Mutex
	started tally // the steps of all chains so far
}

type chain struct {
	runs    int
	endings sync.Map // the idempotency keys of last steps, which may be fetched twice
	ended   chan struct{}
}

func (s *chainStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	fmt.Fprint(w, query.Get("left"))

	c := s.chains[query.Get("key")]
	if c == nil || query.Get("left") != "1" {
		return
	}
	if _, isRepeat := c.endings.LoadOrStore(r.Header.Get("Idempotency-Key"), true); isRepeat {
		return
	}

	select {
	case c.ended <- struct{}{}:
	default: // a chain has forked, which the tally reveals
	}
}

func never(int) bool { return false }

// run runs chains at once, and restarts each while again returns true for the number of steps so far.
// It checks that every step was applied once, and returns the steps per second.
func (s *chainStore) run(ctx context.Context, chains, steps int, again func(started int) bool) (float64, error) {
	from := progress{s.started, time.Now()}

	err := parallel.ForEach(chains, chains, func(i int) error {
		for {
			if err := s.runChain(ctx, keyName(i), steps); err != nil {
				return err
			}

			s.mu.Lock()
			s.started.add(1, steps+1)
			started := s.started.Count - from.Count
			s.mu.Unlock()

			if !again(started) {
				return nil
			}
		}
	})
	if err != nil {
		return 0, err
	}

	to, err := s.watch(ctx, len(s.chains), s.started, from, time.Since(from.at)+stallLimit)
	if err != nil {
		return 0, err
	}
	if to.tally != s.started {
		return 0, fmt.Errorf("only %d of %d steps were applied", to.Count, s.started.Count)
	}
	return to.rateSince(from), s.checkNoDeadLetter(ctx)
}

// runChain starts a chain, and waits until its last step is fetched.
func (s *chainStore) runChain(ctx context.Context, key string, steps int) error {
	c := s.chains[key]
	c.runs++

	request := map[string]int{"run": c.runs, "steps": steps, "bytes": stepBytes}
	if _, err := callQueued[struct{}](ctx, s.queuedFunction, "chain", key, request); err != nil {
		return err
	}

	limit := stallLimit + time.Duration(steps)*50*time.Millisecond
	select {
	case <-c.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(limit):
		return fmt.Errorf("the chain of %d steps on %s has not ended within %v", steps, key, limit)
	}
}
