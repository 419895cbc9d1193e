// Command peers runs the same workloads against Muster, etcd and a plain read-modify-write loop on
// NATS KV, and prints the results as Markdown tables. It is a separate module so that building
// Muster does not pull in etcd. Start reading at bench.run.
//
// The systems run one at a time on this machine, each with a new, empty store. A record maps agent
// names to their desired states, and a change sets the state of one agent. If a system acknowledges
// a change that is later missing from the record, the table marks that measurement as failed.
//
// The setup "counter" instead compares a JavaScript counter over HTTP with a Durable Object in workerd.
//
// The commands "backlog" and "chains" measure the queued work of a hosted function. Start reading at
// runBacklog and runChains.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	if config := os.Getenv(clientEnv); config != "" { // startClients runs this program again as a client process
		exit(serveClient(config))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "backlog":
			exit(runBacklog(ctx, os.Args[2:], os.Stdout))
		case "chains":
			exit(runChains(ctx, os.Args[2:], os.Stdout))
		}
	}

	// kindTunedEtcd is etcd with clients that cache revisions and back off. kindLoop is the
	// read-modify-write loop on NATS KV.
	b := bench{kinds: []kind{kindMuster, kindEtcd, kindTunedEtcd, kindLoop, kindWorkerd}, setups: availableSetups(), only: regexp.MustCompile(""), warmUp: 2 * time.Second, stderr: os.Stderr}
	flag.IntVar(&b.rounds, "rounds", 3, "number of times each system is measured; the table shows medians")
	flag.DurationVar(&b.time, "time", time.Second, "duration of each measurement in a round")
	flag.Func("muster", "`path` of a muster binary to measure instead of this checkout; repeat to compare several", func(path string) error {
		path, err := filepath.Abs(path)
		b.musters = append(b.musters, path)
		return errors.Join(err, checkExecutable(path))
	})
	flag.Func("workerd", "`path` of a workerd binary (default: install version "+workerdVersion+" with npm)", func(path string) error {
		b.workerd = path
		return checkExecutable(path)
	})
	flag.Func("store", "`setup` to measure: server, node, cluster, counter, memory, disk or slow (default: one table for each)", func(name string) error {
		if b.setups = slices.DeleteFunc(availableSetups(), func(s setup) bool { return s.name != name }); len(b.setups) == 0 {
			return errors.New("must be server, node, cluster, counter, memory, disk or slow; memory requires a tmpfs at /dev/shm, and slow requires strace")
		}
		return nil
	})
	flag.Func("only", "measure only the cells whose \"row: column\" matches `regexp`", func(pattern string) (err error) {
		b.only, err = regexp.Compile(pattern)
		return err
	})
	flag.Parse()
	if flag.NArg() > 0 || b.rounds < 1 || b.time <= 0 {
		fmt.Fprintln(os.Stderr, "the only commands are backlog and chains, and --rounds and --time must be greater than 0")
		os.Exit(2)
	}
	exit(b.run(ctx, os.Stdout))
}

func exit(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func checkExecutable(path string) error {
	_, err := exec.LookPath(path)
	return err
}

// bench is the configuration of a benchmark run.
type bench struct {
	kinds   []kind         // the systems to measure
	setups  []setup        // each gets its own table
	only    *regexp.Regexp // selects the cells to measure
	rounds  int
	time    time.Duration // duration of each measurement in a round
	warmUp  time.Duration // how long a system is under load before it is measured
	musters []string      // paths of muster binaries; if empty, this checkout is built
	workerd string        // path of the workerd binary; if empty, it is installed
	stderr  io.Writer     // receives build output and the causes of failures
}

var errFailed = errors.New("some measurements failed; see the errors above")

// run builds the servers, measures every system, and prints one table per setup.
func (b bench) run(ctx context.Context, out io.Writer) error {
	binDir, err := os.MkdirTemp("", "muster-peers-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(binDir) //nolint:errcheck // best effort; the directory is temporary
	// The servers are tool dependencies of this module, so go.mod pins their versions.
	tools := []string{"github.com/nats-io/nats-server/v2"}
	if len(b.musters) == 0 {
		tools = append(tools, "muster/cmd/muster")
		b.musters = []string{filepath.Join(binDir, "muster")}
	}
	if b.measures(kindEtcd) {
		tools = append(tools, "go.etcd.io/etcd/server/v3")
	}
	build := exec.CommandContext(ctx, "go", append([]string{"build", "-o", binDir}, tools...)...)
	build.Stderr = b.stderr
	if err := build.Run(); err != nil {
		return fmt.Errorf("build the servers (run this with go -C bench/peers run .): %w", err)
	}
	if b.measures(kindWorkerd) && b.workerd == "" {
		if !canInstallWorkerd() {
			fmt.Fprintln(b.stderr, "workerd is left out, because installing it needs npm on linux/amd64; name a binary with --workerd")
			b.kinds = slices.DeleteFunc(slices.Clone(b.kinds), func(k kind) bool { return k == kindWorkerd })
		} else if b.workerd, err = installWorkerd(ctx, binDir); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "%s, %d cores, %s; NATS server %s, etcd %s, workerd %s; %d callers on %d connections (over HTTP, one each), %v a figure in each of %d rounds\n",
		runtime.GOARCH, runtime.NumCPU(), runtime.Version(), serverVersion(ctx, filepath.Join(binDir, natsProgram)), serverVersion(ctx, filepath.Join(binDir, etcdProgram)),
		serverVersion(ctx, b.workerd), callers, connections, b.time, b.rounds)
	failed := false
	for _, setup := range b.setups {
		t := table{title: setup.title, systems: b.systemsOf(setup, binDir), workloads: columns(setup.workloads...), results: map[cell]*result{}}
		for range b.rounds {
			for _, s := range t.systems {
				if err := b.measure(ctx, s, setup, &t); ctx.Err() != nil {
					return errors.New("interrupted; the results are incomplete")
				} else if err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
			}
		}
		fmt.Fprintf(out, "\n%s", t.markdown())
		failed = failed || t.failed()
	}
	if failed {
		return errFailed
	}
	return nil
}

// serverVersion returns the last word on the first line of a server's --version output, or "left
// out" if that command fails, as it does for a server that was not built.
func serverVersion(ctx context.Context, program string) string {
	out, err := exec.CommandContext(ctx, program, "--version").Output()
	first, _, _ := strings.Cut(string(out), "\n")
	if words := strings.Fields(first); err == nil && len(words) > 0 {
		return strings.TrimPrefix(words[len(words)-1], "v")
	}
	return "left out"
}

// systemsOf returns the systems to measure in a setup.
func (b bench) systemsOf(setup setup, binDir string) []system {
	return slices.DeleteFunc(systems(setup, binDir, b.workerd, b.musters), func(s system) bool {
		return !slices.Contains(b.kinds, s.kind) || len(b.workloadsOf(s, setup)) == 0
	})
}

// measures reports whether any of the setups has a system of kind k.
func (b bench) measures(k kind) bool {
	return slices.Contains(b.kinds, k) && slices.ContainsFunc(b.setups, func(s setup) bool {
		return slices.ContainsFunc(systems(s, "", "", nil), func(s system) bool { return s.kind == k })
	})
}

// workloadsOf returns the workloads to measure for s. It leaves out those that have too few callers
// to give each client process one.
func (b bench) workloadsOf(s system, setup setup) []workload {
	return slices.DeleteFunc(slices.Clone(setup.workloads), func(w workload) bool {
		return w.callers < s.clientProcesses() || !b.only.MatchString(s.name+": "+w.name)
	})
}

// measure starts system s with a new store, runs each workload once from separate client processes,
// and adds the results to t.
func (b bench) measure(ctx context.Context, s system, setup setup, t *table) error {
	servers, err := newServers(setup)
	if err != nil {
		return err
	}
	defer servers.stop()
	access, err := s.start(ctx, servers)
	if err != nil {
		return err
	}
	clients, stopClients, err := startClients(ctx, s, access)
	if err != nil {
		return err
	}
	defer stopClients()
	if _, err := clients.run(setup.workloads[0], b.warmUp, nil); err != nil {
		fmt.Fprintf(b.stderr, "%s, during warm-up: %v\n", s.name, err)
	}
	for _, w := range b.workloadsOf(s, setup) {
		var stopCounting func() (int, bool)
		if w.countsFsyncs {
			stopCounting = countFsyncs(ctx, servers.storePIDs)
		}
		m, err := clients.run(w, b.time, servers.storePIDs)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if w.countsFsyncs {
			var counted bool
			if m.fsyncs, counted = stopCounting(); !counted {
				continue
			}
		}
		if err != nil {
			fmt.Fprintf(b.stderr, "%s, %s, %s: %v\n", setup.title, s.name, w.name, err)
		}
		for _, column := range columns(w) {
			t.add(cell{s.name, column.name}, column.summarize(m), err)
		}
	}
	return nil
}
