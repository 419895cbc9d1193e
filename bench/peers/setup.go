package main

import (
	"os"
	"os/exec"
	"strings"
	"time"
)

// setup describes the servers that store the data. Each setup has its own table of results.
type setup struct {
	name       string // value of the --store flag
	title      string // of the table
	dir        string
	members    int           // number of NATS or etcd servers
	synced     bool          // the servers must sync every write to disk before they acknowledge it
	nodes      bool          // Muster runs as `muster server`, and etcd uses TLS too
	counter    bool          // the callers use a JavaScript counter over HTTP, on Muster and on workerd
	fsyncDelay time.Duration // added to every fsync
	processes  []int         // the numbers of replicas or client processes to measure
	workloads  []workload
}

// diskDir returns a directory for temporary files that is unlikely to be in memory.
func diskDir() string {
	const dir = "/var/tmp"
	if _, err := os.Stat(dir); err != nil {
		return os.TempDir()
	}
	return dir
}

// availableSetups returns the setups that this machine can run. "memory" needs a tmpfs at /dev/shm,
// and "slow" needs strace.
func availableSetups() []setup {
	disk := diskDir()
	all := []setup{{
		name: "server", title: "three nodes with TLS", dir: disk, members: 3, synced: true, nodes: true, processes: []int{1},
		workloads: []workload{ownRecords, conflicting, oneRecord, reads, oneCaller, fsyncs},
	}, {
		name: "node", title: "one node with TLS", dir: disk, members: 1, synced: true, nodes: true, processes: []int{1},
		workloads: []workload{ownRecords, oneRecord, reads, oneCaller, fsyncs},
	}, {
		name: "cluster", title: "three synced servers", dir: disk, members: 3, synced: true, processes: []int{1, 4},
		workloads: []workload{ownRecords, conflicting, oneRecord, reads, oneCaller, fsyncs},
	}, {
		name: "disk", title: "one synced server", dir: disk, members: 1, synced: true, processes: []int{1, 2, 4},
		workloads: []workload{ownRecords, oneRecord, reads, oneCaller, fsyncs},
	}, {
		name: "counter", title: "JavaScript counter over HTTP", dir: disk, members: 1, synced: true, nodes: true, counter: true, processes: []int{1},
		workloads: []workload{ownCounters, oneCounter},
	}}
	const memory = "/dev/shm"
	if mounts, err := os.ReadFile("/proc/mounts"); err == nil && strings.Contains(string(mounts), " "+memory+" tmpfs ") {
		all = append(all, setup{
			name: "memory", title: "one server, store in memory", dir: memory, members: 1, processes: []int{1, 2, 4},
			workloads: []workload{ownRecords, oneRecord, reads, oneCaller},
		})
	}
	if _, err := exec.LookPath("strace"); err == nil {
		all = append(all, setup{
			name: "slow", title: "one server, fsync takes 2 ms more", dir: disk, members: 1, synced: true, processes: []int{1},
			fsyncDelay: 2 * time.Millisecond, workloads: []workload{ownRecords, overload},
		})
	}
	return all
}
