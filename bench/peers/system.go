package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// system is a row of the table: who keeps the records, and in how many processes that work is done which one adds more of.
type system struct {
	name      string
	kind      kind
	server    string // the store's program
	muster    string // the program of the functions; only Muster has one
	processes int
}

// kind says how a caller speaks to a system.
type kind string

const (
	kindMuster kind = "muster"
	kindEtcd   kind = "etcd"
	kindTuned  kind = "etcd, tuned"
	kindLoop   kind = "loop"
)

// crews is how many processes the callers are spread over. Muster's work is done in its replicas, that of the others in the callers.
func (s system) crews() int {
	if s.kind == kindMuster {
		return 1
	}
	return s.processes
}

// systems are the rows of the table. The first is what the others are compared with.
func systems(programs string, musters []string) (all []system) {
	nats, etcd := filepath.Join(programs, natsProgram), filepath.Join(programs, etcdProgram)
	add := func(s system, process, more string) {
		for _, n := range []int{1, 2, 4} {
			row := s
			row.processes = n
			if row.name += fmt.Sprintf(", %d %s", n, process); n > 1 {
				row.name += more
			}
			all = append(all, row)
		}
	}
	for _, program := range musters {
		name := "Muster"
		if len(musters) > 1 {
			name = filepath.Base(program)
		}
		add(system{name: name, kind: kindMuster, server: nats, muster: program}, "replica", "s")
	}
	add(system{name: "etcd", kind: kindEtcd, server: etcd}, "client process", "es")
	all = append(all, system{name: "etcd, cached revisions and backoff", kind: kindTuned, server: etcd, processes: 1})
	add(system{name: "plain loop", kind: kindLoop, server: nats}, "client process", "es")
	return all
}

// start starts the servers of a system and returns the address that callers use.
func (s system) start(ctx context.Context, on *servers) (url string, err error) {
	if s.kind == kindEtcd || s.kind == kindTuned {
		return on.etcd(ctx, s.server)
	}
	url, err = on.nats(ctx, s.server)
	if err != nil {
		return "", err
	}
	if s.kind == kindLoop {
		return url, makeLoopBucket(ctx, url)
	}
	for range s.processes {
		if err := on.muster(ctx, s.muster, url); err != nil {
			return "", err
		}
	}
	return url, nil
}
