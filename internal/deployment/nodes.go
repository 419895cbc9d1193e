package deployment

import (
	"context"
	"time"

	"muster/wire"
)

// Nodes are the processes that host functions. The registry asks them for each status, so an idle function
// needs no heartbeat.
type Nodes interface {
	// Ask returns one answer for each node, within about a second.
	Ask(ctx context.Context, q Query) []Answer
	// CheckGrants returns an error if a function cannot have the grants, for a reason outside the records.
	CheckGrants(function string, g wire.FunctionGrants) error
}

// Query asks a node about some functions.
type Query struct {
	Functions []string `json:"functions,omitempty"`
	// Revision is one that [wire.BucketDeployments] has reached. A node that is behind reads the bucket at once.
	Revision uint64 `json:"revision,omitzero"`
	// Logs, if not nil, asks for the log of the one function instead.
	Logs *wire.FunctionLogQuery `json:"logs,omitzero"`

	// Claims asks for [Answer.Claims].
	Claims bool `json:"claims,omitzero"`
	// Triggered comes with Claims, and names functions whose triggers wait. Only the node that leads a
	// function's consumer sees those, and another node may run the function.
	Triggered []string `json:"triggered,omitempty"`
	// Called has some of the functions that have callers on the asking node. The backlogs of others rest for them.
	Called []string `json:"called,omitempty"`
}

// Answer is the reply of one node.
type Answer struct {
	Node        string    `json:"node"`
	Unreachable bool      `json:"unreachable,omitzero"`
	Since       time.Time `json:"since,omitzero"` // see [wire.FunctionNode]
	Level       int       `json:"level,omitzero"` // the highest that the node supports; 0 before version 5

	Functions map[string]NodeState   `json:"functions,omitempty"`
	Lines     []wire.FunctionLogLine `json:"lines,omitempty"`
	// Claims are the sorted names of the functions whose background work the node does for all nodes.
	Claims []string `json:"claims,omitempty"`
}

// NodeState is the state of a function on a node.
type NodeState struct {
	wire.FunctionNode
	Revision uint64 `json:"revision"` // of the record to which the state refers
}

// Summarize returns the state of a function whose record has the given revision.
func (r *Record) Summarize(function string, revision uint64, answers []Answer) wire.Deployment {
	d := wire.Deployment{Live: r.Live, Attempt: r.Attempt, Pending: r.Candidate.Number, Refusal: r.Refusal, Versions: r.Versions, Grants: r.Grants}
	isLacking := Lack(function, r.Version(r.Live).Needs, r.Grants) != ""
	for _, a := range answers {
		state, isKnown := a.Functions[function]
		if state.Node = a.Node; !isKnown {
			state.State = wire.NodeAbsent
		}
		if a.Unreachable {
			state.State, state.Since = wire.NodeUnreachable, a.Since
		} else if state.Revision < revision && (isKnown || r.IsDeployed()) {
			state.Step = "reading the deployment"
		}
		if isLacking { // its replica then reports each permission that is missing
			state.Problems = nil
		}
		d.Nodes = append(d.Nodes, state.FunctionNode)
	}
	return d
}
