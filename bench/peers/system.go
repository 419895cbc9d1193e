package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
)

// system is a row of the benchmark's results table: one of the compared stores, run with a number
// of processes.
type system struct {
	name      string
	kind      kind
	server    string // path of the NATS, etcd or workerd binary
	muster    string // path of the muster binary; only for kindMuster
	processes int    // Muster replicas for kindMuster, otherwise client processes
	ids       bool   // every change carries a request id; only for kindMuster
}

// kind selects the servers to start and the client code that callers use.
type kind string

const (
	kindMuster    kind = "muster"      // requests to Muster over NATS
	kindEtcd      kind = "etcd"        // a read, then a transaction
	kindTunedEtcd kind = "etcd, tuned" // etcd with clients that cache revisions and back off after conflicts
	kindLoop      kind = "loop"        // NATS KV without Muster: read, compare-and-set, retry after a conflict
	kindWorkerd   kind = "workerd"     // a Durable Object for each key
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

// systems returns the rows of the table for setup, given the directory of the server binaries and
// the paths of the workerd and muster binaries. The first row is the baseline for ratios.
func systems(setup setup, binDir, workerd string, musters []string) []system {
	nats, etcd := filepath.Join(binDir, natsProgram), filepath.Join(binDir, etcdProgram)
	// scaled returns a row for s with each of the setup's process counts.
	scaled := func(s system, noun, pluralSuffix string) (rows []system) {
		for _, n := range setup.processes {
			row := s
			row.processes = n
			if row.name += fmt.Sprintf(", %d %s", n, noun); n > 1 {
				row.name += pluralSuffix
			}
			rows = append(rows, row)
		}
		return rows
	}
	var muster []system
	for _, program := range musters {
		name := "Muster"
		if len(musters) > 1 {
			name = filepath.Base(program)
		}
		rows := scaled(system{name: name, kind: kindMuster, server: nats, muster: program}, "replica", "s")
		if setup.nodes { // every node is a replica
			rows[0].name = name
		}
		if muster = append(muster, rows...); setup.counter {
			continue
		}
		withIDs := rows[0]
		withIDs.name, withIDs.ids = withIDs.name+", request ids", true
		muster = append(muster, withIDs)
	}
	if setup.counter {
		return append([]system{{name: "workerd", kind: kindWorkerd, server: workerd, processes: 1}}, muster...)
	}
	plainEtcd := scaled(system{name: "etcd", kind: kindEtcd, server: etcd}, "client process", "es")
	tunedEtcd := []system{{name: "etcd, cached revisions and backoff", kind: kindTunedEtcd, server: etcd, processes: 1}}
	if setup.members > 1 || setup.nodes { // Followers would serve the plain loop stale reads, and it has no user on a node.
		return slices.Concat(plainEtcd[:1], tunedEtcd, muster)
	}
	return slices.Concat(muster, plainEtcd, tunedEtcd, scaled(system{name: "plain loop", kind: kindLoop, server: nats}, "client process", "es"))
}

// access tells callers how to reach a system.
type access struct {
	URLs            []string
	CA              string // for etcd with TLS: the path of the certificate to trust
	Operator, Admin string // for `muster server`: the paths of NATS contexts
	Ingress, Token  string // for the counter: its URL, and the bearer token if it needs one
}

// start starts the system's server processes and adds them to group. Replicas and callers are spread
// evenly over the members of a cluster.
func (s system) start(ctx context.Context, group *servers) (access, error) {
	switch {
	case s.kind == kindEtcd || s.kind == kindTunedEtcd:
		return group.startEtcd(ctx, s.server)
	case s.kind == kindWorkerd:
		return group.startWorkerd(ctx, s.server)
	case group.counter:
		return group.startMusterCounter(ctx, s.muster)
	case group.nodes:
		return group.startNodes(ctx, s.muster)
	}
	urls, err := group.startNATS(ctx, s.server)
	if err != nil {
		return access{}, err
	}
	if s.kind == kindLoop {
		return access{URLs: urls}, createLoopBucket(ctx, urls[0])
	}
	first := rand.N(len(urls)) // the servers have unequal numbers of callers, so favour none
	for i := range s.processes {
		if err := group.startMuster(ctx, s.muster, urls[(first+i)%len(urls)]); err != nil {
			return access{}, err
		}
	}
	return access{URLs: urls}, nil
}
