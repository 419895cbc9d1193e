package glance

import (
	"fmt"

	"muster/runtime/spec"
)

const (
	deadTitle       = "dead triggers"
	deadListCommand = "muster dead list"
)

// deadTriggers builds the "dead triggers" section of the summary. The section uses only the
// dead-letter stream's info, so that it needs no replica of the registry.
func (s *survey) deadTriggers() (sum spec.Summary, err error) {
	if s.deadErr != nil {
		return sum, s.deadErr
	}
	if c := s.deadInfo.Cluster; c != nil && c.Leader == "" { // the stream replica that responded may be out of date
		return sum, fmt.Errorf("stream %s has no leader", s.deadInfo.Config.Name)
	}
	if state := s.deadInfo.State; state.Msgs > 0 {
		// List only the oldest message, but count all of them.
		sum.Add(spec.Finding{
			Name: fmt.Sprint("#", state.FirstSeq), State: "failed", Grade: spec.Faulty, Since: state.FirstTime,
			Detail: "it failed permanently and is waiting to be replayed", More: deadListCommand,
		})
		sum.Counts[0].N = int(state.Msgs) // Add created this count with N = 1
	}
	return sum, nil
}
