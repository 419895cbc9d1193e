package glance

import (
	"fmt"

	"muster/runtime/spec"
)

const deadList = "muster dead list"

// deadTriggers counts the dead triggers. Only role dead may read their contents.
func (s *survey) deadTriggers() (sum spec.Summary, err error) {
	if s.deadErr != nil {
		return sum, s.deadErr
	}
	if c := s.dead.Cluster; c != nil && c.Leader == "" { // the copy that answered may be behind
		return sum, fmt.Errorf("stream %s has no leader", s.dead.Config.Name)
	}
	if state := s.dead.State; state.Msgs > 0 {
		sum.Add(spec.Finding{
			Name: fmt.Sprint("#", state.FirstSeq), State: "failed", Grade: spec.Wrong, Since: state.FirstTime,
			Detail: "it failed for good, and waits to be replayed", More: deadList,
		})
		sum.Counts[0].N = int(state.Msgs)
	}
	return sum, nil
}
