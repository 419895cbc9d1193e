package level

import (
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/micro"

	"muster/internal/deployment"
	"muster/internal/release"
)

// advance returns the state that follows a survey, whose obstacle is "" if it found none.
func advance(s release.State, obstacle string) release.State {
	switch {
	case !mayRise(s):
		return s
	case obstacle != "":
		return release.State{Level: s.Level, Waiting: obstacle}
	}
	return release.State{Level: release.Current}
}

func mayRise(s release.State) bool { return !s.Held && s.Level < release.Current }

// obstacleAmong names a node or a replica that keeps the level from rising, or returns "". The order of
// the replicas does not matter, so that all registries store the same text.
func obstacleAmong(nodes []deployment.Answer, replicas []micro.Ping) string {
	for _, n := range nodes {
		if !n.Unreachable && n.Level < release.Current {
			return fmt.Sprintf("node %s runs an older release; upgrade it", n.Node)
		}
	}
	for _, n := range nodes {
		if n.Unreachable { // a node of version 3 answers no query
			return fmt.Sprintf("node %s is down or runs an older release; start it with this release", n.Node)
		}
	}

	var older []string
	for _, r := range replicas {
		if name := release.Older(r.Metadata); name != "" {
			older = append(older, fmt.Sprintf("the %s replica %s runs %s; upgrade or stop it", r.Name, r.ID, name))
		}
	}

	switch {
	case len(older) > 0:
		return slices.Min(older)
	case len(replicas) == 0:
		return "no replica has answered a ping yet"
	}
	return ""
}
