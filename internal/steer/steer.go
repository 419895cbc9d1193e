// Package steer decides to which replica a node of a cluster sends a function's changes. Start with
// [State.Decide].
//
// The preferred writer is the replica in the node that leads the function's bucket, because its writes
// cross the fewest routes. It claims that role with heartbeats. Each replica subscribes to its own copy
// of the request subjects (see [Subject]), and has its node's NATS server map requests to the copy of
// the preferred writer. Without a preferred writer, each node serves its own callers.
package steer

import (
	"time"

	"muster/wire"
)

// Router is the NATS server in a replica's process.
type Router interface {
	// Leads reports whether the server leads a stream.
	Leads(stream string) bool
	// Route sends the requests that the server's clients publish on subject to the replica with the id
	// preferred. If that is "" or unreachable, it sends them to local, and failing that to the queue group.
	Route(subject, preferred, local string)
	// Accepts reports whether the node's replica may accept changes.
	Accepts() bool
}

// Subject returns the copy of a request subject on which only the given replica receives.
func Subject(replica, subject string) string { return "_TO." + replica + "." + subject }

// WithCopies returns subjects, and the copies of the request subjects among them. NATS checks a
// publisher's permissions after it has mapped the subject.
func WithCopies(subjects []string) (all []string) {
	for _, s := range subjects {
		if all = append(all, s); wire.IsRequest(s) {
			all = append(all, Subject("*", s))
		}
	}
	return all
}

const (
	// Interval is the time between two decisions, and between the preferred writer's heartbeats.
	Interval = 250 * time.Millisecond
	// Timeout is how long a heartbeat counts.
	Timeout = time.Second
	// overloadCooldown is how long an overloaded replica leaves its share of requests to the queue group.
	overloadCooldown = 10 * time.Second
)

// State is what a replica knows of the others. Its times come from a clock that pauses while the
// process is stalled, so that a replica does not mistake its own stall for another's silence.
type State struct {
	ID string // of this replica

	leader    claim // of another node's replica
	elected   claim // of a replica without a router, such as that of an older node
	busyUntil time.Duration
}

type claim struct {
	id    string
	until time.Duration
}

// Claimed records that a replica is a preferred writer. routed means that it receives on [Subject].
// Other replicas attract requests with extra subscriptions to the queue group.
func (s State) Claimed(id string, routed bool, now time.Duration) State {
	switch {
	case id == s.ID || !wire.ValidName(id):
	case routed:
		s.leader = claim{id, now + Timeout}
	default:
		s.elected = claim{id, now + Timeout}
	}
	return s
}

// Released records that a replica is not a preferred writer.
func (s State) Released(id string) State {
	if s.leader.id == id {
		s.leader = claim{}
	}
	if s.elected.id == id {
		s.elected = claim{}
	}
	return s
}

// Busy records that this replica has rejected a request because it is overloaded.
func (s State) Busy(now time.Duration) State {
	s.busyUntil = now + overloadCooldown
	return s
}

// Decision is what a replica does until its next decision.
type Decision struct {
	Claims           bool   // the replica is the preferred writer, and sends a heartbeat
	Preferred, Local string // see [Router]
	Helps            bool   // the replica consumes triggers and does background writes
}

// Decide returns the decision of a replica that is or is not ready, in a node that does or does not
// lead the function's bucket.
func (s State) Decide(ready, leads bool, now time.Duration) Decision {
	local := ""
	if ready && now >= s.busyUntil {
		local = s.ID
	}
	switch {
	case leads && local != "":
		return Decision{Claims: true, Local: local, Helps: true}
	case now < s.leader.until:
		return Decision{Preferred: s.leader.id, Local: local}
	case now < s.elected.until:
		return Decision{}
	}
	return Decision{Local: local, Helps: true}
}
