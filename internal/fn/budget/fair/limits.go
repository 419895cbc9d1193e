// Package fair decides how the hosted functions of a node share its processes, memory, CPU and open
// fetches. It is pure: package child and package budget observe, ask and act. Start with [LimitsOf]
// and [Plan].
package fair

import (
	"math"
	"time"
)

// Machine is what the node may use, after the limits of its cgroup and its process.
type Machine struct {
	Cores   int
	Memory  int64 // in bytes
	Files   int64 // open at once
	Threads int64
}

// Limits is the node's budget. docs/limits.md states it.
type Limits struct {
	Cores     int
	Processes int
	// Extras is how many of the processes may be a function's second or later one. The rest are kept
	// for functions that have none.
	Extras       int
	Memory       int64 // of all processes that are not compiling, in bytes
	Compilations int
	Fetches      int // besides the first from each function to each origin
}

// LimitsOf returns the budget of a node on m.
func LimitsOf(m Machine) Limits {
	processes := clamp(min(m.Memory/(32<<20), m.Files/16, m.Threads/16), 16, 1024)

	return Limits{
		Cores:        m.Cores,
		Processes:    processes,
		Extras:       clamp(int64(2*m.Cores), 4, processes/4),
		Memory:       max(m.Memory/2, 256<<20),
		Compilations: max(min(m.Cores/2, int(m.Memory/(8<<30))), 1),
		Fetches:      clamp(min(m.Memory/(4<<20), m.Files/4), 256, 8192),
	}
}

func clamp(n int64, low, high int) int {
	return int(max(min(n, int64(high)), int64(low)))
}

// The niceness of a process, relative to that of the node.
const (
	StartNiceness = 3
	HeavyNiceness = 5  // of a heavy process that competes with no other
	maxNiceness   = 15 // a process must still reach its limit on CPU time on a busy machine
)

// Niceness returns the niceness for a heavy process of owner. All heavy processes together get about
// the weight of one for each core, however many there are, and each owner gets an equal part of it.
func Niceness(l Limits, processes []Process, owner Owner) int {
	heavy := map[Owner]int{}
	for _, p := range processes {
		if p.IsHeavy && p.State != Stopping && (p.State != Idle || p.Owner == owner) {
			heavy[p.Owner]++
		}
	}

	const weightPerStep = 1.25 // in Linux
	crowding := max(float64(len(heavy)*heavy[owner])/float64(l.Cores), 1)
	steps := math.Round(math.Log(crowding) / math.Log(weightPerStep))

	return min(HeavyNiceness+int(steps), maxNiceness)
}

// Pause returns how long a function rests after it has used the node's own process for some time,
// while that many functions do so. Together they then use at most a quarter of the cores.
func Pause(used time.Duration, functions, cores int) time.Duration {
	return max(used*time.Duration(4*functions)/time.Duration(cores)-used, 0)
}
