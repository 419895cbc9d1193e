package glance

import (
	"errors"
	"fmt"
	"slices"

	"muster/internal/health"
	"muster/runtime/spec"
	"muster/wire"
)

const (
	serversTitle = "NATS servers"
	streamReport = "nats stream report"
)

// States of findings that affect the headline.
const (
	stateNoQuorum    = "no quorum"
	stateUnavailable = "unavailable"
	stateOutdated    = "outdated"    // such a replica does not report its readiness
	stateUnchecked   = "not checked" // for lack of an upgrade step or a setting, and not through a fault
)

// servers summarizes the NATS servers that hold Muster's streams.
func (s *survey) servers() (sum spec.Summary, err error) {
	streams := s.streams()
	if len(streams) == 0 && errors.Is(s.deadErr, errNotPermitted) {
		return sum, s.deadErr
	}
	if len(streams) == 0 {
		return sum, fmt.Errorf("no replica reports, and JetStream does not tell: %w", s.deadErr)
	}
	c := health.Assess(streams)
	note := func(names []string, state string, grade spec.Grade, detail string) {
		if len(names) > 0 {
			sum.Findings = append(sum.Findings, spec.Finding{Name: nameOrCount(names), State: state, Grade: grade, Detail: detail, More: streamReport})
		}
	}
	note(c.NoQuorum, stateNoQuorum, spec.Wrong, "changes fail until a majority of the servers is back")
	up := "up"
	if len(c.NoQuorum) == 0 {
		up += " (" + tolerance(c) + ")"
	}
	for _, server := range c.Servers {
		f := spec.Finding{Name: server.Name, State: string(server.State), Grade: spec.Wrong, More: streamReport}
		switch server.State {
		case health.Up:
			f.State, f.Grade = up, spec.Well
		case health.Lagging:
			f.Detail = "its copy of " + server.Behind + " is behind"
		case health.Missing:
			f.Detail = "it is down, or cut off from the other servers"
		}
		sum.Add(f)
	}
	note(c.Unavailable, stateUnavailable, spec.Wrong, "no leader answers: JetStream is off, is electing one, or has lost its quorum")
	note(c.Unreplicated, "one copy", spec.UnderWay, "not replicated; use nats stream edit --replicas 3, and muster serve --replicas 3")
	if s.pendingUpgrade() != "" && streams[0].Clustered {
		note([]string{"other streams"}, stateUnchecked, spec.UnderWay, "without reports from replicas, only the copies of "+wire.StreamDead+" are seen")
	}
	return sum, nil
}

// tolerance says how many servers may fail.
func tolerance(c health.Cluster) string {
	degraded := slices.ContainsFunc(c.Servers, func(s health.Server) bool { return s.State != health.Up })
	switch {
	case degraded && c.MayFail == 0:
		return "no more may fail"
	case degraded:
		return fmt.Sprintf("%d more may fail", c.MayFail)
	case c.MayFail == 0:
		return "none may fail"
	}
	return fmt.Sprintf("%d may fail", c.MayFail)
}

func nameOrCount(streams []string) string {
	if len(streams) == 1 {
		return streams[0]
	}
	return fmt.Sprintf("%d streams", len(streams))
}

// outage is the headline for a JetStream failure that explains all other trouble, or "".
func (s Section) outage() string {
	switch {
	case s.Title != serversTitle:
		return ""
	case s.has(stateNoQuorum):
		return "NATS has lost its quorum"
	case s.has(stateUnavailable) && len(s.Counts) == 0:
		return "JetStream does not answer"
	}
	return ""
}

// has reports whether the section has a current finding in that state.
func (s Section) has(state string) bool {
	return s.Blind == nil && slices.ContainsFunc(s.Findings, func(f spec.Finding) bool { return f.State == state })
}
