package health

import (
	"maps"
	"slices"
)

// maxLag is how many Raft entries a copy may be behind. Under load the slowest follower always
// trails by the writes in flight.
const maxLag = 1000

// ServerState is the state of one NATS server.
type ServerState string

// States of a server.
const (
	Up      ServerState = "up"
	Lagging ServerState = "lagging" // alive, but one of its copies is behind or silent
	Missing ServerState = "missing" // no stream has heard from it
)

// Server is a NATS server that holds a copy of some stream.
type Server struct {
	Name   string
	State  ServerState
	Behind string // a stream on which it lags
}

// Cluster is the state of the NATS servers. All lists are sorted by name.
type Cluster struct {
	Servers      []Server
	MayFail      int      // how many more servers may fail before some stream loses its quorum
	NoQuorum     []string // streams with half or more of their servers missing
	Unavailable  []string // other streams that have no leader or did not answer
	Unreplicated []string // streams with a single copy, although there is a cluster
}

// Assess combines observations of streams. A stream may be listed once for each observer.
func Assess(observed []Stream) Cluster {
	alive := map[string]bool{}
	streams := map[string]Stream{}
	for _, s := range observed {
		for _, p := range s.copies() {
			alive[p.Name] = alive[p.Name] || p.Heard
		}
		if best, ok := streams[s.Name]; !ok || s.evidence() > best.evidence() {
			streams[s.Name] = s
		}
	}
	var c Cluster
	var spare []int
	behind := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(streams)) {
		s := streams[name]
		copies := s.copies()
		majority, living, current := len(copies)/2+1, 0, 0
		for _, p := range copies {
			if !alive[p.Name] {
				continue
			}
			living++
			if p.Heard && p.Lag <= maxLag {
				current++
			} else if s.Leader != "" { // only a leader hears from its peers regularly
				behind[p.Name] = name
			}
		}
		spare = append(spare, max(current-majority, 0))
		switch {
		case len(copies) > 0 && living < majority:
			c.NoQuorum = append(c.NoQuorum, name)
		case s.Leader == "":
			c.Unavailable = append(c.Unavailable, name)
		case s.Clustered && len(copies) == 1:
			c.Unreplicated = append(c.Unreplicated, name)
		}
	}
	if len(spare) > 0 {
		c.MayFail = slices.Min(spare)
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

// evidence ranks observations of one stream: no answer, an answer without a leader, and then a
// leader's answer by how many peers it hears. So a deposed leader loses to the current one.
func (s Stream) evidence() int {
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
