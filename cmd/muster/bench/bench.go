// Package bench implements `muster bench`, which measures Muster's functions and the raw NATS
// operations that they are built on, in one run against the same servers. The ratios between the
// two are the useful result; absolute rates depend on the machine. Start with [Command.Run].
//
// The benchmark applies as much load as it can. It removes the data that it created, even if it is
// interrupted.
package bench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/wire"
)

// Command implements `muster bench`. Each caller is a goroutine of this process that sends one
// request at a time.
type Command struct {
	connection.Flags
	Callers int           `default:"64" placeholder:"N" help:"Number of concurrent requests (default ${default})."`
	Time    time.Duration `default:"3s" placeholder:"DURATION" help:"Measuring time for each line of the table (default ${default})."`
	Agents  int           `default:"5000" placeholder:"N" help:"Number of agents on the large hive (default ${default})."`
	Sleds   int           `default:"32" placeholder:"N" help:"Number of sleds in the single-rack join, 3 to 32 (default ${default})."`
	Racks   int           `default:"20" placeholder:"N" help:"Number of 8-sled racks that join concurrently (default ${default})."`
	Only    string        `placeholder:"TEXT" help:"Measure only the lines whose name contains TEXT, and print no ratios."`
	Echo    bool          `hidden:"" help:"Run only the baseline echo service. bench starts a child process with this flag."`
}

// Help is printed by muster bench --help.
func (Command) Help() string {
	return `Requires muster serve on the same NATS servers, and puts both under full load. The benchmark runs its own sleds, each with its own connection. A join is timed from its start until the rack is ready for join complete; "revisions" is the highest number of writes to one rack's record. At the end, the benchmark removes what it created: the hives, racks, sleds and service named bench-…, the buckets ` + plainBucket + ` and ` + sourcedBucket + `, and the stream ` + sourcingStream + `.`
}

// minTime is the lowest allowed --time. Tests lower it.
var minTime = 100 * time.Millisecond

// numConns is the number of NATS connections that the callers share.
const numConns = 4

// Subjects, buckets and streams that only the benchmark uses.
const (
	echoSubject      = "bench.echo"
	sizedSubject     = "bench.sized"           // its replies are as large as the reply to a lookup of a service with three addresses
	plainBucket      = "muster_bench"          // for raw KV updates
	sourcedBucket    = "muster_bench_followed" // for the rows named "followed": KV updates that sourcingStream copies
	sourcingStream   = "MUSTER_BENCH_EVENTS"   // stands in for the stream into which Muster's writes are copied as events
	sourcingSubjects = "bench.event.>"
)

// Run runs the benchmark and prints its tables. With --echo it serves the echo endpoints instead.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	if c.Callers < 1 || c.Callers > 10000 || c.Time < minTime || c.Agents < 1 || c.Sleds < 3 || c.Sleds > 32 || c.Racks < 1 || c.Racks > 1000 {
		return cli.Exit(cli.Usage, errors.New("--callers must be 1 to 10000, --time at least 100ms, --agents at least 1, --sleds 3 to 32, --racks 1 to 1000"))
	}
	if c.Echo {
		return c.serveEcho(ctx, std)
	}
	b := &benchmark{Command: c, prefix: "bench-" + nuid.Next()[16:], std: std, samples: map[string]*sample{}}
	for range numConns {
		nc, err := c.Dial(nats.Name("muster bench"))
		if err != nil {
			return connection.DialFailed(err)
		}
		defer nc.Close()
		b.conns = append(b.conns, nc)
	}
	var err error
	if b.js, err = jetstream.New(b.conns[0]); err != nil {
		return err
	}
	stopEcho, err := c.startEcho(ctx)
	if err != nil {
		return err
	}
	defer stopEcho()
	err = b.run(ctx)
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, errors.New("interrupted; the results are incomplete"))
	}
	return err
}

// rounds is the number of slices into which each workload's time is divided. The workloads take
// turns, so that drift in the machine's speed affects all of them equally.
const rounds = 8

// benchmark is the state of one run.
type benchmark struct {
	Command
	prefix  string // unique to this run; begins the name of every hive, rack and service
	std     cli.Streams
	conns   []*nats.Conn
	js      jetstream.JetStream // on conns[0]
	samples map[string]*sample  // by workload name
}

func (b *benchmark) run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, b.removeService(), b.cleanUp(context.WithoutCancel(ctx))) }()
	workloads, err := b.workloads(ctx)
	if err != nil {
		return err
	}
	workloads = slices.DeleteFunc(workloads, func(w workload) bool { return !strings.Contains(w.name, b.Only) })
	joinWorkloads := slices.DeleteFunc(b.joins(), func(w joinWorkload) bool { return !strings.Contains(w.name, b.Only) })
	if len(workloads)+len(joinWorkloads) == 0 {
		return cli.Exit(cli.Usage, fmt.Errorf("no line has %q in its name", b.Only))
	}
	fmt.Fprintf(b.std.Out, "%s, %d cores, %s; NATS server %s; %d callers on %d connections, %v a line in %d rounds\n",
		runtime.GOARCH, runtime.NumCPU(), runtime.Version(), b.conns[0].ConnectedServerVersion(), b.Callers, numConns, b.Time, rounds)
	for range rounds {
		for _, w := range workloads {
			if err := b.measure(ctx, w, b.Time/rounds); err != nil {
				return err
			}
		}
	}
	if err := b.report(workloads); err != nil {
		return err
	}
	return b.measureJoins(ctx, joinWorkloads) // the second table
}

// workloads creates the benchmark's buckets and stream, and returns the rows of the first table in
// order. In the "own hives" rows each caller uses a different hive; in the "one hive" rows all
// callers use the same one. In the closures, i is the caller's index and n counts its requests.
func (b *benchmark) workloads(ctx context.Context) ([]workload, error) {
	raw, err := b.newRawUpdater(ctx, plainBucket)
	if err != nil {
		return nil, err
	}
	sourced, err := b.newRawUpdater(ctx, sourcedBucket)
	if err != nil {
		return nil, err
	}
	if err := b.createSourcingStream(ctx); err != nil {
		return nil, err
	}
	hive := func(i int) string { return b.prefix + "-" + strconv.Itoa(i) }
	agent := func(i int) string { return "agent" + strconv.Itoa(i) }
	set := func(hive, agent func(i int) string) func(i, n int) (*nats.Msg, error) {
		// Alternate between two states, so that requests change the record.
		states := [][]byte{[]byte(`{"state":"up","reply":"brief"}`), []byte(`{"state":"paused","reply":"brief"}`)}
		return func(i, n int) (*nats.Msg, error) {
			return b.request(i, wire.Subject(wire.Declare, "set", hive(i), agent(i)), states[n%2])
		}
	}
	view := func(hive func(i int) string) func(i, n int) (*nats.Msg, error) {
		return func(i, _ int) (*nats.Msg, error) {
			return b.request(i, wire.Subject(wire.Declare, "view", hive(i)), nil)
		}
	}
	sharedHive := func(int) string { return b.prefix + "-hot" }
	largeHive := func(int) string { return b.prefix + "-large" }
	echo := func(i, _ int) (*nats.Msg, error) {
		return b.request(i, echoSubject, []byte(`{"state":"up","reply":"brief"}`))
	}
	sized := func(i, _ int) (*nats.Msg, error) { return b.request(i, sizedSubject, nil) }
	lookupSubject := wire.Subject(wire.Resolve, "lookup", b.prefix)
	lookup := func(i, _ int) (*nats.Msg, error) { return b.request(i, lookupSubject, nil) }
	fixedAgent := func(int) string { return "one" }
	// oncePerCaller turns a request into a setup step that sends it once for each caller.
	oncePerCaller := func(do func(i, n int) (*nats.Msg, error)) func() error {
		return func() error {
			for i := range b.Callers {
				if _, err := do(i, 0); err != nil {
					return err
				}
			}
			return nil
		}
	}
	rate := func(name string) float64 { return b.samples[name].rate() }
	p50 := func(name string) float64 { return float64(b.samples[name].quantile(0.5)) }
	// toSeries formats a workload's rate as a fraction of the rate that a request could reach if it
	// cost exactly one echo plus one KV update: 1 / (1/echo rate + 1/KV update rate).
	toSeries := func(name string) func() string {
		return func() string {
			ratio := func(update string) float64 { return rate(name) * (1/rate("echo") + 1/rate(update)) }
			return fmt.Sprintf("%.2f of echo and update in series, %.2f followed", ratio("KV update, own keys"), ratio("KV update, followed"))
		}
	}
	toEcho := func(name string) func() string {
		return func() string { return fmt.Sprintf("%.2f of echo", rate(name)/rate("echo")) }
	}
	events := &eventWaiter{b: b, signals: map[string]chan struct{}{}, sent: map[int]int{}}
	compareTrigger := func() string {
		return fmt.Sprintf("%.2f of declare.set", rate("trigger, own hives")/rate("declare.set, own hives"))
	}
	compareLookup := func() string {
		return fmt.Sprintf("%s, %.2f of an answer of its size", toEcho(lookupWorkload)(), rate(lookupWorkload)/rate("answer of 490 bytes"))
	}
	compareLatency := func() string {
		ratio := func(update string) float64 {
			return p50("declare.set, one caller") / (p50("echo, one caller") + p50(update))
		}
		return fmt.Sprintf("p50 %.2f of echo plus update, %.2f followed", ratio("KV update, one caller"), ratio("KV update followed, one caller"))
	}
	return []workload{
		{name: "echo", callers: b.Callers, do: echo},
		{name: "KV update, own keys", callers: b.Callers, do: raw},
		{name: "KV update, followed", callers: b.Callers, do: sourced},
		{name: "declare.set, own hives", callers: b.Callers, do: set(hive, fixedAgent), compare: toSeries("declare.set, own hives")},
		{name: "declare.set, one hive", callers: b.Callers, do: set(sharedHive, agent), compare: toEcho("declare.set, one hive")},
		{name: "declare.view, one hive", callers: b.Callers, do: view(func(int) string { return hive(0) }), compare: toEcho("declare.view, one hive"), prepare: oncePerCaller(set(hive, fixedAgent))},
		{name: "declare.view, own hives", callers: b.Callers, do: view(hive), compare: toEcho("declare.view, own hives"), prepare: oncePerCaller(set(hive, fixedAgent))},
		{name: "answer of 490 bytes", callers: b.Callers, do: sized},
		{name: lookupWorkload, callers: b.Callers, do: lookup, compare: compareLookup, prepare: b.registerService},
		{name: "echo, one caller", callers: 1, do: echo},
		{name: "KV update, one caller", callers: 1, do: raw},
		{name: "KV update followed, one caller", callers: 1, do: sourced},
		{name: "declare.set, one caller", callers: 1, do: set(hive, fixedAgent), compare: compareLatency},
		// In the next two rows a caller changes its hive and waits for the resulting event. The
		// first row sends the change as a trigger.
		{name: "trigger, own hives", callers: triggerCallers * b.Callers, begin: events.subscribe, do: events.trigger, compare: compareTrigger},
		{name: "event at 5,000/s", callers: b.Callers, pace: time.Duration(b.Callers) * time.Second / 5000, begin: events.consume, do: events.set},
		{name: "declare.set, large hive", callers: 1, do: set(largeHive, agent), prepare: func() error { return b.declareAgents(largeHive(0), b.Agents) }},
	}, nil
}

// declareAgents declares the given number of agents on hive, in batches of 1,000.
func (b *benchmark) declareAgents(hive string, agents int) error {
	for from := 0; from < agents; from += 1000 {
		body := []byte(`{"reply":"brief","agents":{`)
		for i := from; i < min(from+1000, agents); i++ {
			if i > from {
				body = append(body, ',')
			}
			body = fmt.Appendf(body, `"agent%d":{"state":"up"}`, i)
		}
		if _, err := b.request(0, wire.Subject(wire.Declare, "apply", hive), append(body, "}}"...)); err != nil {
			return fmt.Errorf("declare agents on hive %s: %w", hive, err)
		}
	}
	return nil
}
