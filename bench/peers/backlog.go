package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
)

// backlogBench is the command backlog. It measures how fast queued work finishes, by the depth of the
// backlog. A depth is a number of seconds of work at the best rate so far.
type backlogBench struct {
	nodeOptions
	kinds  []workKind
	nodes  []int
	delays []time.Duration
	depths []int

	unit        int // the items at depth 1; 0 to measure that
	fill, watch time.Duration
	data, plot  string
	out         io.Writer
}

// listFlag defines a flag that replaces list with its comma-separated values.
func listFlag[T any](flags *flag.FlagSet, list *[]T, name, usage string, parse func(string) (T, error)) {
	flags.Func(name, usage, func(text string) error {
		*list = nil
		for field := range strings.SplitSeq(text, ",") {
			value, err := parse(field)
			if err != nil {
				return err
			}
			*list = append(*list, value)
		}
		return nil
	})
}

func kindIndex(name string) int {
	return slices.IndexFunc(workKinds, func(k workKind) bool { return k.name == name })
}

func parseKind(name string) (workKind, error) {
	i := kindIndex(name)
	if i < 0 {
		return workKind{}, fmt.Errorf("unknown kind of work %q", name)
	}
	return workKinds[i], nil
}

func runBacklog(ctx context.Context, args []string, out io.Writer) error {
	b := backlogBench{
		kinds:  workKinds,
		nodes:  []int{1, 3},
		delays: []time.Duration{0, 10 * time.Millisecond},
		depths: []int{10, 1, 100}, // the first gives the best estimate of a second of work
		out:    out,
	}

	flags := flag.NewFlagSet("backlog", flag.ExitOnError)
	b.register(flags)
	listFlag(flags, &b.kinds, "kinds", "`list` of kinds of work (default one,many,fetches,timers,triggers,messages)", parseKind)
	listFlag(flags, &b.nodes, "nodes", "`list` of cluster sizes (default 1,3)", strconv.Atoi)
	listFlag(flags, &b.delays, "delays", "`list` of times that strace adds to each sync (default 0,10ms)", time.ParseDuration)
	listFlag(flags, &b.depths, "depths", "`list` of backlogs, in seconds of work (default 10,1,100)", strconv.Atoi)
	flags.IntVar(&b.unit, "unit", 0, "take this many `items` as a second of work (default: measure it)")
	flags.DurationVar(&b.fill, "fill", time.Minute, "longest time for queueing a backlog")
	flags.DurationVar(&b.watch, "watch", 5*time.Second, "time for which a backlog is watched, unless it would end within twice as long again")
	flags.StringVar(&b.data, "data", "", "add the results to this `file`, and report all that it holds")
	flags.StringVar(&b.plot, "plot", "", "write an SVG plot to this `file`")
	reportOnly := flags.Bool("report", false, "measure nothing, and report the results in --data")

	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || min(slices.Min(b.nodes), slices.Min(b.depths)) < 1 || min(b.fill, b.watch) <= 0 || b.unit < 0 {
		return errors.New("positional arguments are not accepted, and numbers and times must be greater than 0")
	}

	results, err := loadResults(b.data)
	if err != nil {
		return err
	}
	if !*reportOnly {
		if err := b.measureAll(ctx, results); err != nil {
			return err
		}
	}
	return results.report(out, b.plot)
}

func (b *backlogBench) measureAll(ctx context.Context, results *backlogResults) error {
	remove, err := b.build(ctx)
	if err != nil {
		return err
	}
	defer remove()

	for _, delay := range b.delays {
		for _, nodes := range b.nodes {
			for _, kind := range b.kinds {
				row := backlogRow{Kind: kind.name, Nodes: nodes, DelayMillis: delay.Seconds() * 1000}
				cells := b.measureRow(ctx, row, kind, setup{name: row.String(), members: nodes, fsyncDelay: delay})
				if ctx.Err() != nil {
					return errors.New("interrupted; the results are incomplete")
				}
				if err := results.add(cells); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// rowRun is the state of one row's measurements.
type rowRun struct {
	*backlogBench
	kind  workKind
	setup setup
	queue *queue  // nil if the next backlog needs a new store
	best  float64 // items per second
}

func (b *backlogBench) measureRow(ctx context.Context, row backlogRow, kind workKind, s setup) []backlogCell {
	r := &rowRun{backlogBench: b, kind: kind, setup: s}
	defer r.discardStore()

	var cells []backlogCell
	for _, depth := range b.depths {
		began := time.Now()
		result, err := r.measureDepth(ctx, depth)

		cell := backlogCell{backlogRow: row, Depth: depth, drain: result}
		if err != nil {
			cell.Error, _, _ = strings.Cut(err.Error(), "\n")
			fmt.Fprintf(b.out, "%v, depth %d: %v\n", row, depth, err)
			r.discardStore()
		}
		cells = append(cells, cell)

		fmt.Fprintf(b.out, "%v, depth %d: %d of %d finished in %.2f s, %.0f a second (%.0f s in all)\n",
			row, depth, result.Finished, result.Peak, result.Seconds, result.rate(), time.Since(began).Seconds())
	}
	return cells
}

func (r *rowRun) discardStore() {
	if r.queue != nil {
		r.queue.servers.stop()
		r.queue = nil
	}
}

func (r *rowRun) measureDepth(ctx context.Context, depth int) (drain, error) {
	if r.unit > 0 {
		return r.measure(ctx, depth*r.unit, r.fill)
	}

	if r.best == 0 {
		if err := r.calibrate(ctx); err != nil {
			return drain{}, err
		}
	}

	// A shallow backlog that does not build up within seconds never will.
	limit := min(r.fill, time.Duration(3+2*depth)*time.Second)
	for {
		assumed := r.best
		result, err := r.measure(ctx, int(assumed*float64(depth))+1, limit)
		r.best = max(assumed, result.rate())

		// A much higher rate means that the backlog was too shallow. Only a short one is worth repeating.
		if err != nil || r.best < 1.5*assumed || result.Seconds > 2 {
			return result, err
		}
	}
}

// calibrate finds a second of work, with backlogs that grow until one lasts half a second. The first
// does not suffice, because it also warms the function up.
func (r *rowRun) calibrate(ctx context.Context) error {
	const first = 32

	for n := first; n <= 1<<17; n *= 4 {
		result, err := r.measure(ctx, n, 2*time.Second)
		if err != nil {
			return err
		}

		r.best = max(r.best, result.rate())
		if n > first && result.Seconds >= 0.5 {
			break
		}
	}

	if r.best == 0 {
		return errors.New("the work finishes as fast as it is queued")
	}
	return nil
}

// measure queues n items and watches them drain. It discards the store if some are left.
func (r *rowRun) measure(ctx context.Context, n int, fillLimit time.Duration) (drain, error) {
	if r.queue == nil {
		q := &queue{kind: r.kind}
		f, err := r.startQueued(ctx, r.setup, q)
		if err != nil {
			return drain{}, err
		}
		q.queuedFunction = f
		r.queue = q
	}
	q := r.queue

	from, err := q.fill(ctx, n, fillLimit)
	if err != nil {
		return drain{}, fmt.Errorf("queue %d items: %w", n, err)
	}

	to, err := q.watch(ctx, q.kind.keys, q.queued, from, r.watch)
	left := q.queued.Count - to.Count
	if err == nil && left > 0 && left <= 2*(to.Count-from.Count) {
		// Only a backlog that has ended can be checked exactly.
		to, err = q.watch(ctx, q.kind.keys, q.queued, from, 4*r.watch)
	}
	if err != nil {
		return drain{}, err
	}

	result := drain{
		Peak:     q.queued.Count - from.Count,
		Finished: to.Count - from.Count,
		Seconds:  float64(to.at.Sub(from.at).Milliseconds()) / 1000,
	}
	if result.Peak > 0 && result.Finished == 0 {
		return result, fmt.Errorf("no work finished within %v", r.watch)
	}

	err = q.checkNoDeadLetter(ctx)
	if result.Finished < result.Peak {
		r.discardStore()
	}
	return result, err
}
