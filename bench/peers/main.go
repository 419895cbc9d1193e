// Command peers has Muster, etcd and the plain read-change-write loop over NATS KV do the same work in turn on this machine, and prints
// their figures as Markdown. It is a module of its own, so that nobody who builds Muster takes its dependencies.
//
// Each system works alone, on a store of its own that is empty at first. A record holds agents and what each should do; a change sets
// one agent of it. A change that was acknowledged and is gone later makes the figure a failure.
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
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	if job := os.Getenv(crewJob); job != "" {
		exit(serveCrew(job))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b := bench{kinds: []kind{kindMuster, kindEtcd, kindTuned, kindLoop}, places: places(), settle: 2 * time.Second, err: os.Stderr}
	flag.IntVar(&b.rounds, "rounds", 3, "how often each system has its turn; the table shows medians")
	flag.DurationVar(&b.time, "time", time.Second, "how long each figure is measured in a round")
	flag.Func("muster", "the `path` of a muster program to measure instead of this checkout's; several are compared when it is given several times", func(path string) error {
		path, err := filepath.Abs(path)
		b.musters = append(b.musters, path)
		return errors.Join(err, isProgram(path))
	})
	flag.Func("store", "the `place` of the stores, memory or disk, for one table instead of both", func(name string) error {
		if b.places = slices.DeleteFunc(places(), func(p place) bool { return !strings.HasSuffix(p.name, " "+name) }); len(b.places) == 0 {
			return errors.New("it is disk, or memory where /dev/shm is a tmpfs")
		}
		return nil
	})
	flag.Parse()
	if flag.NArg() > 0 || b.rounds < 1 || b.time <= 0 {
		fmt.Fprintln(os.Stderr, "there are no arguments beside flags, and --rounds and --time must be above 0")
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

func isProgram(path string) error {
	_, err := exec.LookPath(path)
	return err
}

// bench is what is measured, and for how long.
type bench struct {
	kinds   []kind
	places  []place
	rounds  int
	time    time.Duration // of each figure in a round
	settle  time.Duration // for which a system works before it is measured
	musters []string      // programs; none: the one of this checkout
	err     io.Writer     // takes the reasons of failures
}

var errFailed = errors.New("some figures are failures; their reasons stand above")

func (b bench) run(ctx context.Context, out io.Writer) error {
	programs, err := os.MkdirTemp("", "muster-peers-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(programs) //nolint:errcheck // it lies in the system's temporary directory
	// They are tools of this module, so go.mod says which versions they are.
	tools := []string{"github.com/nats-io/nats-server/v2"}
	if len(b.musters) == 0 {
		tools = append(tools, "muster/cmd/muster")
		b.musters = []string{filepath.Join(programs, "muster")}
	}
	if slices.Contains(b.kinds, kindEtcd) {
		tools = append(tools, "go.etcd.io/etcd/server/v3")
	}
	build := exec.CommandContext(ctx, "go", append([]string{"build", "-o", programs}, tools...)...)
	build.Stderr = b.err
	if err := build.Run(); err != nil {
		return fmt.Errorf("build the servers (run this with go -C bench/peers run .): %w", err)
	}
	all := slices.DeleteFunc(systems(programs, b.musters), func(s system) bool { return !slices.Contains(b.kinds, s.kind) })
	fmt.Fprintf(out, "%s, %d cores, %s; NATS server %s, etcd %s; %d callers on %d connections, %v a figure in each of %d rounds\n", runtime.GOARCH, runtime.NumCPU(), runtime.Version(),
		version(ctx, programs, natsProgram), version(ctx, programs, etcdProgram), callers, connections, b.time, b.rounds)
	failed := false
	for _, place := range b.places {
		t := table{title: place.name, systems: all, results: map[cell]*result{}}
		for range b.rounds {
			for _, s := range t.systems {
				if err := b.measure(ctx, s, place, &t); ctx.Err() != nil {
					return errors.New("interrupted before the end")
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

// version is the last word of the first line that a server prints of its version.
func version(ctx context.Context, programs, name string) string {
	said, err := exec.CommandContext(ctx, filepath.Join(programs, name), "--version").Output()
	first, _, _ := strings.Cut(string(said), "\n")
	if words := strings.Fields(first); err == nil && len(words) > 0 {
		return strings.TrimPrefix(words[len(words)-1], "v")
	}
	return "left out"
}

// measure gives one system its turn.
func (b bench) measure(ctx context.Context, s system, place place, t *table) error {
	servers, err := newServers(place)
	if err != nil {
		return err
	}
	defer servers.stop()
	url, err := s.start(ctx, servers)
	if err != nil {
		return err
	}
	crews, dismiss, err := hire(ctx, s, url)
	if err != nil {
		return err
	}
	defer dismiss()
	if _, err := crews.work(0, b.settle); err != nil {
		fmt.Fprintf(b.err, "%s, before it was measured: %v\n", s.name, err)
	}
	for i, l := range lines {
		if l.callers < len(crews) {
			continue // fewer callers than processes
		}
		figure, err := crews.work(i, b.time)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			fmt.Fprintf(b.err, "%s, %s, %s: %v\n", place.name, s.name, l.name, err)
		}
		t.add(cell{s.name, l.name}, figure, err)
	}
	return nil
}
