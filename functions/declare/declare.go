// Package declare is the function that stores the desired state of the fleet: which agents each
// hive should run. A hive's declaration holds all of its agents under one key of a JetStream
// key-value bucket, so that the hive always reads a consistent document. Hives write their reports
// to a second bucket.
//
// Start with [New], which lists the function's ops. set.go handles the basic writes, change.go and
// undo_plan.go hold the rules as pure Go functions, and document.go defines the stored format.
//
// The package maintains these invariants:
//
//   - A declared agent stays in the declaration, regardless of concurrent writers, until the prune
//     op removes it after its destruction or the remove op deletes its hive.
//   - Only the create op takes an agent out of the destroyed state, and create never modifies an
//     agent that is in any other state.
//   - A request for a declaration that cannot be decoded gets an error reply, and never overwrites
//     that declaration.
package declare

import (
	"context"
	"time"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Version is the version that the NATS micro service advertises.
const Version = "1.0.0"

// Deps holds the buckets and the clock that the function uses. With zero Deps, [New] returns a
// description that is sufficient to generate schemas, permissions and commands, but cannot serve
// requests.
type Deps struct {
	Wanted   store.Log // declarations: bucket [spec.Wanted]
	Reported store.Log // reports: bucket [spec.Reported]
	Now      func() time.Time
	Labels   store.Log // bucket [spec.Labels]; if nil, no hive has labels
	Rollouts store.Log // bucket [spec.Rollouts]; if nil, nothing can be pruned
	Apps     store.Log // bucket [spec.Apps]; if nil, there are no apps
	Secrets  store.Log // bucket [spec.Secrets]; if nil, there are no secrets
	// AskHive sends a request to a hive, and receives the reply on replySubject. The op logs needs it.
	AskHive func(ctx context.Context, subject, replySubject string, body, reply any) error
}

// function implements the ops that address a single hive.
type function struct {
	declarations      *store.Store[*document]
	declarationBucket store.Log // the bucket behind declarations
	reportBucket      store.Log
	labels            *store.Store[*fleet.Labels] // nil if Deps.Labels is nil
	labelLog          store.Log                   // the bucket behind labels
	rolloutBucket     store.Log                   // may be nil
	appBucket         store.Log                   // may be nil
	secretBucket      store.Log                   // may be nil
	askHive           func(ctx context.Context, subject, replySubject string, body, reply any) error
	now               func() time.Time
}

// New returns the declare function.
func New(deps Deps) spec.Function {
	f := &function{
		declarationBucket: deps.Wanted, reportBucket: deps.Reported, rolloutBucket: deps.Rollouts, appBucket: deps.Apps, secretBucket: deps.Secrets,
		askHive: deps.AskHive, now: deps.Now,
	}
	if deps.Wanted != nil {
		f.declarations = store.New(deps.Wanted, codec, store.Config{EventType: spec.Wanted.EventType, Now: deps.Now})
	}
	if deps.Labels != nil {
		f.labels, f.labelLog = store.New(deps.Labels, labelCodec, store.Config{Now: deps.Now}), deps.Labels
	}
	index := newFleetIndex(deps) // serves the ops that span hives
	// These are values of Op.IDs, the names that follow the op in its subject.
	hive, agent := []string{"hive"}, []string{"hive", "agent"}
	// writeCodes returns an op's specific error codes plus those that any write can return.
	writeCodes := func(specific ...wire.Code) []wire.Code {
		return append(specific, wire.RequestIDReused, wire.CorruptRecord, wire.Contended)
	}
	writes := writeCodes(wire.AgentDestroyed, wire.HiveNotDeclared, wire.AgentNotDeclared, wire.RevisionMismatch)
	reads := []wire.Code{wire.HiveNotDeclared, wire.CorruptRecord}
	return spec.Function{
		Name: wire.Declare, Version: Version, Description: "declares which agents each hive should run",
		// NATS permissions are generated from this list.
		Buckets: []spec.Use{
			{Bucket: spec.Wanted, Writes: true, Views: true},
			{Bucket: spec.Reported},
			{Bucket: spec.Wanted, Index: true, Added: true},
			{Bucket: spec.Reported, Writes: true, Index: true, Added: true}, // removing a hive deletes its report
			{Bucket: spec.Labels, Writes: true, Index: true, Added: true},
			{Bucket: spec.Rollouts, Added: true}, // read by prune, which retains agents that an unfinished rollout changes
			{Bucket: spec.Apps, Added: true},     // read by prune too
			{Bucket: spec.Secrets, Added: true},  // to pin the versions of secrets
		},
		Asks:         []spec.Ask{{Function: wire.Hive, Subject: wire.HiveLogs("*", "*"), Added: true}},
		Hears:        []spec.Subscription{{Subject: wire.HiveReply("*", "*")}},
		Tasks:        []func(context.Context){index.run},
		Gauges:       []spec.Gauge{index.stateGauge(), index.noticeGauge()},
		Glance:       statusSummary,
		Inspects:     []spec.BucketSpec{spec.Apps, spec.Files, spec.Secrets, spec.Functions},
		AfterRestore: f.markRestored,
		Ops: []spec.Op{
			// A hot op has a non-blocking handler that delivers its reply through a callback.
			spec.NewHotOp[wire.Set, wire.Declaration](spec.Op{
				Name: "set", IDs: agent, Changes: true, Codes: writes, Command: setCommand,
				Description: "adds or changes one agent, leaving the others unchanged",
			}, f.set),
			spec.NewHotOp[wire.Set, wire.Declaration](spec.Op{
				Name: "create", IDs: agent, Changes: true, Codes: writes, Command: createCommand,
				Description: "declares a new agent; does nothing if the agent exists and is not destroyed",
			}, f.create),
			spec.NewHotOp[wire.Apply, wire.Declaration](spec.Op{
				Name: "apply", IDs: hive, Changes: true, Codes: writes, Command: applyCommand,
				Description: "sets several agents atomically, in one revision",
			}, f.apply),
			spec.NewHotOp[struct{}, wire.Declaration](spec.Op{
				Name: "view", IDs: hive, Codes: reads, Command: viewCommand,
				Description: "shows a hive's declaration",
			}, f.view),
			spec.NewOp[wire.HiveQuery, wire.Hives](spec.Op{
				Name: "list", Command: listCommand,
				Description: "lists all hives, in pages",
			}, index.list),
			spec.NewOp[wire.HiveQuery, wire.Fleet](spec.Op{
				Name: "fleet", Added: true, Command: fleetCommand,
				Description: "counts the hives that are in sync, out of sync and silent, and lists the worst",
			}, index.fleet),
			spec.NewOp[wire.HiveSearch, wire.HivesFound](spec.Op{
				Name: "search", Added: true, Command: searchCommand,
				Description: "finds hives by name and labels, and shows their state and labels",
			}, index.search),
			spec.NewOp[struct{}, wire.HiveStatus](spec.Op{
				Name: "status", IDs: hive, Codes: reads,
				Description: "compares a hive's declaration with its latest report",
			}, f.status),
			spec.NewOp[wire.HistoryQuery, wire.History](spec.Op{
				Name: "history", IDs: hive, Added: true, Codes: []wire.Code{wire.HiveNotDeclared}, Command: historyCommand,
				Description: "lists the changes to a hive and who made them, newest first",
			}, f.history),
			spec.NewOp[wire.Undo, wire.Undone](spec.Op{
				Name: "undo", IDs: hive, Changes: true, Added: true, Command: undoCommand,
				Codes:       writeCodes(wire.RevisionNotFound, wire.Overtaken, wire.AgentDestroyed, wire.RevisionMismatch),
				Description: "reverts one revision and keeps newer changes, or reverts the whole hive to a revision",
			}, f.undo),
			spec.NewOp[wire.RemoveHive, wire.HiveRemoved](spec.Op{
				Name: "remove", IDs: hive, Changes: true, Added: true, Codes: writeCodes(wire.HiveNotDeclared, wire.AgentsNotDestroyed), Command: removeCommand,
				Description: "removes a decommissioned hive, with its report and labels",
			}, f.remove),
			spec.NewOp[wire.Label, wire.Labelled](spec.Op{
				Name: "label", IDs: hive, Changes: true, Added: true, Codes: writeCodes(), Command: labelCommand,
				Description: "sets and removes the labels that are used to select hives",
			}, f.label),
			spec.NewOp[wire.Prune, wire.Pruned](spec.Op{
				Name: "prune", IDs: hive, Changes: true, Added: true, Codes: writeCodes(wire.HiveNotDeclared), Command: pruneCommand,
				Description: "removes the entries of agents whose destruction the hive has confirmed",
			}, f.prune),
			spec.NewOp[struct{}, wire.Declaration](spec.Op{
				Name: "accept", IDs: hive, Changes: true, Added: true, Codes: writeCodes(wire.HiveNotDeclared, wire.AppState),
				Description: "lets a hive apply a declaration that was restored from a backup and differs from what it runs",
			}, f.accept),
			spec.NewOp[struct{}, wire.Declaration](spec.Op{
				Name: "restart", IDs: agent, Changes: true, Added: true, Command: restartCommand,
				Codes:       writeCodes(wire.HiveNotDeclared, wire.AgentNotDeclared, wire.AgentDestroyed),
				Description: "restarts an agent, with the newest versions of its secrets",
			}, f.restart),
			spec.NewOp[wire.LogQuery, wire.Logs](spec.Op{
				Name: "logs", IDs: agent, Restricted: true, Added: true, Command: spec.Command{Hidden: true}, // see muster logs
				Codes:       []wire.Code{wire.HiveNotDeclared, wire.AgentNotDeclared, wire.CorruptRecord},
				Description: "reads an agent's output from its hive",
			}, f.logs),
		},
	}
}
