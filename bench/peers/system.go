package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// system is a row of the benchmark's results table: one of the compared stores, run with a number
// of processes. Callers, the concurrent load generators, make read-modify-write updates to it.
type system struct {
	name      string
	kind      kind
	server    string // path of the NATS or etcd binary
	muster    string // path of the muster binary; only for kindMuster
	processes int    // Muster replicas for kindMuster, otherwise client processes
}

// kind selects the servers to start and the client code that callers use.
type kind string

const (
	kindMuster    kind = "muster"      // requests to Muster over NATS
	kindEtcd      kind = "etcd"        // a read, then a transaction
	kindTunedEtcd kind = "etcd, tuned" // etcd with clients that cache revisions and back off after conflicts
	kindLoop      kind = "loop"        // NATS KV without Muster: read, compare-and-set, retry after a conflict
)

// clientProcesses returns the number of processes over which the callers are spread. Each system is
// scaled where its read-modify-write logic runs: in the replicas for Muster, and in the clients for
// the others.
func (s system) clientProcesses() int {
	if s.kind == kindMuster {
		return 1
	}
	return s.processes
}

// systems returns the rows of the table, given the directory of the server binaries and the paths
// of the muster binaries. The first row is the baseline for ratios.
func systems(binDir string, musters []string) (all []system) {
	nats, etcd := filepath.Join(binDir, natsProgram), filepath.Join(binDir, etcdProgram)
	// addScaled adds rows for s with 1, 2 and 4 processes.
	addScaled := func(s system, noun, pluralSuffix string) {
		for _, n := range []int{1, 2, 4} {
			row := s
			row.processes = n
			if row.name += fmt.Sprintf(", %d %s", n, noun); n > 1 {
				row.name += pluralSuffix
			}
			all = append(all, row)
		}
	}
	for _, program := range musters {
		name := "Muster"
		if len(musters) > 1 {
			name = filepath.Base(program)
		}
		addScaled(system{name: name, kind: kindMuster, server: nats, muster: program}, "replica", "s")
	}
	addScaled(system{name: "etcd", kind: kindEtcd, server: etcd}, "client process", "es")
	all = append(all, system{name: "etcd, cached revisions and backoff", kind: kindTunedEtcd, server: etcd, processes: 1})
	addScaled(system{name: "plain loop", kind: kindLoop, server: nats}, "client process", "es")
	return all
}

// start starts the system's server processes, adds them to group, and returns the URL that callers
// connect to.
func (s system) start(ctx context.Context, group *servers) (url string, err error) {
	if s.kind == kindEtcd || s.kind == kindTunedEtcd {
		return group.startEtcd(ctx, s.server)
	}
	url, err = group.startNATS(ctx, s.server)
	if err != nil {
		return "", err
	}
	if s.kind == kindLoop {
		return url, createLoopBucket(ctx, url)
	}
	for range s.processes {
		if err := group.startMuster(ctx, s.muster, url); err != nil {
			return "", err
		}
	}
	return url, nil
}
