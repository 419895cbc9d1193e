package wire

import "time"

// This file defines the registry's ops for hosted functions, whose code the nodes run.

// BucketDeployments holds the versions and grants of each hosted function, by name.
const BucketDeployments = "muster_deployments"

// FunctionGrants is what a hosted function may access besides its own data. It is the request body of
// registry.grant.
type FunctionGrants struct {
	Sends    []string `json:"sends,omitempty"`    // ops of other functions, as FUNCTION.OP
	Events   []string `json:"events,omitempty"`   // kinds of events
	Subjects []string `json:"subjects,omitempty"` // patterns of applications' subjects
	Origins  []string `json:"origins,omitempty"`  // such as https://api.example.org
	Secrets  []string `json:"secrets,omitempty"`  // names of those that it may put in a [Fetch]
}

// DeployFunction is the request body of registry.deploy.
type DeployFunction struct {
	SHA256 string `json:"sha256"` // of the module, which the file function has stored
}

// RollBackFunction is the request body of registry.rollback.
type RollBackFunction struct {
	To int `json:"to,omitzero"` // the default is the latest earlier version that has not been rolled back
}

// DeploymentChange is the reply to registry.deploy, rollback and grant.
type DeploymentChange struct {
	Function string `json:"function"`
	Changed  bool   `json:"changed"`
	Attempt  int    `json:"attempt"` // see [Deployment]
	Version  int    `json:"version"` // the one that is to be live; 0 for none
}

// Deployment is the state of a hosted function, and the reply to registry.deployment.
type Deployment struct {
	Live int `json:"live"` // the version that the nodes should serve; 0 for none
	// Attempt counts the deployments and rollbacks. The latest one either is pending, because a node has yet
	// to verify its version, or has made that version live, or has a refusal.
	Attempt  int               `json:"attempt"`
	Pending  int               `json:"pending,omitzero"`
	Refusal  string            `json:"refusal,omitzero"`
	Versions []FunctionVersion `json:"versions"` // those that are kept, oldest first
	Grants   FunctionGrants    `json:"grants"`
	Nodes    []FunctionNode    `json:"nodes"`
}

// FunctionVersion is one module of a hosted function.
type FunctionVersion struct {
	Number     int            `json:"number"`
	SHA256     string         `json:"sha256"`
	By         string         `json:"by,omitzero"`
	Time       time.Time      `json:"time"`
	Needs      FunctionGrants `json:"needs,omitzero"`
	RolledBack bool           `json:"rolled_back,omitzero"`
}

// FunctionNode is what one node says about a hosted function.
type FunctionNode struct {
	Node    string `json:"node"`
	State   string `json:"state"`            // such as [NodeServing]
	Version int    `json:"version,omitzero"` // the one that takes its requests
	// Step says what the node is doing to reach the stored state, such as "compiling". It is "" once the
	// node has reached it.
	Step     string    `json:"step,omitzero"`
	Problems []string  `json:"problems,omitempty"`
	Since    time.Time `json:"since,omitzero"` // when an unreachable node last answered, if it ever has
	// Unconfined names the kernel's protections that the function's processes lack on this node. It is no fault.
	Unconfined string `json:"unconfined,omitzero"`
}

// States of a hosted function on a node.
const (
	NodeServing     = "serving"
	NodeIdle        = "idle" // it starts when there is work
	NodeAbsent      = "absent"
	NodeUnreachable = "unreachable"
)

// FunctionLogQuery is the request body of registry.logs.
type FunctionLogQuery struct {
	After map[string]int64 `json:"after,omitempty"` // [FunctionLogs.Next] of the previous reply
}

// FunctionLogs is the reply to registry.logs.
type FunctionLogs struct {
	Lines       []FunctionLogLine `json:"lines"` // oldest first
	Next        map[string]int64  `json:"next"`
	Unreachable []string          `json:"unreachable,omitempty"` // the nodes whose lines are missing
}

// FunctionLogLine is a line that a hosted function has printed, or a node's note about its failure.
type FunctionLogLine struct {
	Time    time.Time `json:"time"`
	Node    string    `json:"node"`
	Version int       `json:"version"`
	Text    string    `json:"text"`
}
