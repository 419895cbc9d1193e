package health

import (
	"maps"
	"slices"
)

// This file derives the health of a NATS cluster from the state of its JetStream streams, as
// observed by one or more Muster processes. Start with Assess. A "copy" is one server's JetStream
// replica of a stream.

// maxLag is the number of Raft entries by which a copy may trail the leader and still count as
// current. It is not 0, because under load the slowest follower always trails by the writes in
// flight.
const maxLag = 1000

// ServerState is the state of one NATS server.
type ServerState string

// Values of ServerState.
const (
	Up      ServerState = "up"
	Lagging ServerState = "lagging" // alive, but one of its copies is behind or out of contact with its leader
	Missing ServerState = "missing" // not recently active in any stream's Raft group
)

// Server is a NATS server that holds a copy of at least one stream.
type Server struct {
	Name   string
	State  ServerState
	Behind string // name of a stream whose copy on this server lags; "" if none does
}

// Cluster is the state of the NATS servers. All lists are sorted by name.
type Cluster struct {
	Servers      []Server
	MayFail      int      // number of further server failures that every stream's quorum can tolerate
	NoQuorum     []string // streams with half or more of their servers missing
	Unavailable  []string // other streams that have no leader, or whose info request failed
	Unreplicated []string // streams that have a single copy although NATS is clustered
	Crowded      []string // streams that are at or near their limit of consumers
	// SlowVersion is a version older than [FastRelease] that the leader of a replicated stream runs,
	// or "". The versions of the other servers are unknown.
	SlowVersion string
}

// Assess derives the state of the cluster from observations of streams. A stream may appear once
// per observer, in which case the most reliable observation is used. A server counts as alive if
// any observation shows it as recently active.
func Assess(observed []Stream) Cluster {
	alive := map[string]bool{}
	streams := map[string]Stream{}
	for _, s := range observed {
		for _, p := range s.copies() {
			alive[p.Name] = alive[p.Name] || p.Heard // Heard: the server was recently active
		}
		if best, ok := streams[s.Name]; !ok || s.reliability() > best.reliability() {
			streams[s.Name] = s
		}
	}
	var c Cluster
	var tolerances []int // per stream, the number of current copies beyond a majority
	behind := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(streams)) {
		s := streams[name]
		copies := s.copies()
		majority, reachable, current := len(copies)/2+1, 0, 0
		for _, p := range copies {
			if !alive[p.Name] {
				continue
			}
			reachable++
			if p.Heard && p.Lag <= maxLag {
				current++
			} else if s.Leader != "" { // only a leader has regular contact with its peers
				behind[p.Name] = name
			}
		}
		if len(copies) > 1 && OlderThan(s.Version, FastRelease) {
			c.SlowVersion = s.Version
		}
		if s.nearConsumerLimit() {
			c.Crowded = append(c.Crowded, name)
		}
		tolerances = append(tolerances, max(current-majority, 0))
		switch {
		case len(copies) > 0 && reachable < majority:
			c.NoQuorum = append(c.NoQuorum, name)
		case s.Leader == "":
			c.Unavailable = append(c.Unavailable, name)
		case s.Clustered && len(copies) == 1:
			c.Unreplicated = append(c.Unreplicated, name)
		}
	}
	if len(tolerances) > 0 {
		c.MayFail = slices.Min(tolerances)
	}
	for _, name := range slices.Sorted(maps.Keys(alive)) {
		server := Server{Name: name, State: Up, Behind: behind[name]}
		if !alive[name] {
			server.State = Missing
		} else if server.Behind != "" {
			server.State = Lagging
		}
		c.Servers = append(c.Servers, server)
	}
	return c
}

// reliability ranks observations of the same stream. A failed request ranks lowest, followed by a
// reply without a leader. Replies with a leader rank by their number of recently active copies, so
// that the current leader's reply outranks that of a deposed leader.
func (s Stream) reliability() int {
	if s.Error != "" {
		return 0
	}
	rank := 1
	for _, p := range s.copies() {
		if s.Leader != "" && p.Heard {
			rank++
		}
	}
	return rank
}
