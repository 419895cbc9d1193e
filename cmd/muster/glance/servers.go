package glance

import (
	"errors"
	"fmt"
	"slices"

	"muster/internal/health"
	"muster/runtime/spec"
	"muster/wire"
)

// This file builds the "NATS servers" section of the status summary. The state of each server is
// inferred from the Raft state of the JetStream streams that it replicates. That state comes from
// the health reports of the replicas, and from this process's own request for the info of the
// dead-letter stream.

const (
	serversTitle        = "NATS servers"
	streamReportCommand = "nats stream report"
)

// States of findings that affect the summary's headline.
const (
	stateNoQuorum    = "no quorum"
	stateUnavailable = "unavailable"
	stateOutdated    = "outdated"    // a Muster process runs an older release, which does not report readiness
	stateUnchecked   = "not checked" // a check was skipped because an upgrade step or setting is missing; not a fault
)

// servers builds the section from the survey. It covers only the servers that hold a copy of one of
// Muster's streams.
func (s *survey) servers() (sum spec.Summary, err error) {
	streams := s.streams()
	if len(streams) == 0 && errors.Is(s.deadErr, errNotPermitted) {
		return sum, s.deadErr
	}
	if len(streams) == 0 {
		return sum, fmt.Errorf("no replica sent a health report, and JetStream returned no stream info: %w", s.deadErr)
	}
	c := health.Assess(streams)
	addStreamFinding := func(names []string, state string, grade spec.Grade, detail string) {
		if len(names) > 0 {
			sum.Findings = append(sum.Findings, spec.Finding{Name: nameOrCount(names), State: state, Grade: grade, Detail: detail, More: streamReportCommand})
		}
	}
	addStreamFinding(c.NoQuorum, stateNoQuorum, spec.Faulty, "writes fail until a majority of the servers is available again")
	upState := "up"
	if len(c.NoQuorum) == 0 {
		upState += " (" + describeTolerance(c) + ")"
	}
	for _, server := range c.Servers {
		f := spec.Finding{Name: server.Name, State: string(server.State), Grade: spec.Faulty, More: streamReportCommand}
		switch server.State {
		case health.Up:
			f.State, f.Grade = upState, spec.Healthy
		case health.Lagging:
			f.Detail = "its copy of " + server.Behind + " is behind"
		case health.Missing:
			f.Detail = "it is down, or cut off from the other servers"
		}
		if d := s.diskOf(server.Name); d != nil && d.Failure != "" && server.State != health.Up {
			f.Detail = "it cannot write to its disk"
		}
		sum.Add(f)
	}
	for _, name := range c.Crowded {
		addStreamFinding([]string{name}, "consumer limit", spec.Faulty, "it will refuse further watches, such as those of hives; raise the limit: nats stream edit "+name+" --max-consumers 1000000")
	}
	if c.SlowVersion != "" {
		addStreamFinding([]string{"nats-server " + c.SlowVersion}, "slow", spec.InProgress, "a cluster stores changes several times faster from "+health.FastRelease+" on; upgrade the servers, one at a time")
	}
	addStreamFinding(c.Unavailable, stateUnavailable, spec.Faulty, "no leader responds: JetStream is disabled, is electing a leader, or has lost its quorum")
	addStreamFinding(c.Unreplicated, "one copy", spec.InProgress, "not replicated; use nats stream edit --replicas 3, and muster serve --replicas 3")
	// the replicas send no health reports until the operator finishes an upgrade
	if s.pendingUpgrade() != "" && streams[0].Clustered {
		addStreamFinding([]string{"other streams"}, stateUnchecked, spec.InProgress, "without health reports from replicas, only the copies of "+wire.StreamDead+" are checked")
	}
	return sum, nil
}

// describeTolerance describes how many servers may fail before a stream loses its quorum.
func describeTolerance(c health.Cluster) string {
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

// outageHeadline returns the summary's headline if s is the servers section and shows a JetStream
// outage, which would also explain the problems in the other sections. Otherwise it returns "".
func (s Section) outageHeadline() string {
	switch {
	case s.Title != serversTitle:
		return ""
	case s.hasFinding(stateNoQuorum):
		return "NATS has lost its quorum"
	case s.hasFinding(stateUnavailable) && len(s.Counts) == 0: // no counts: no server's state is known
		return "JetStream is not responding"
	}
	return ""
}

// hasFinding reports whether the section's last refresh succeeded and it has a finding in the given
// state.
func (s Section) hasFinding(state string) bool {
	return s.Blind == nil && slices.ContainsFunc(s.Findings, func(f spec.Finding) bool { return f.State == state })
}
