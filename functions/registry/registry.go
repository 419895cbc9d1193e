// Package registry is the built-in function that supports custom functions. Start with [New].
//
// A custom function may not create streams or consumers, or read other functions' streams, because
// each of those permissions reaches other data. The registry does these things for it:
//
//   - Every replica of a custom function sends a report every few seconds. The first one makes the
//     registry create the function's storage. The latest ones are its status.
//   - A custom function reads the events that it reacts to from the registry.
//   - A replica that has many timers to load gets their due times from the registry.
//
// The registry stores the versions and grants of the functions that nodes host. It also shows each
// function's status, history and timers. For operators, it pauses functions, and lists, shows, replays and discards
// the dead letters of all functions.
//
// While no replica of the registry runs, custom functions keep serving requests, but their reactions
// wait, their timers load slowly, and a new function cannot start.
package registry

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/release"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// Deps holds the registry's dependencies. The zero value describes the function without serving it.
type Deps struct {
	Bus   *runtime.Bus
	Nodes deployment.Nodes // nil if this process hosts no functions
}

type registry struct {
	bus     *runtime.Bus
	entries *store.Store[*entry]
	dead    trigger.DeadLetters
	now     func() time.Time // by the NATS server's clock
	inbox   string           // the prefix of this replica's reply subjects for sends

	searched searchPositions
	samples  samples
	surveys  surveyCache

	nodes       deployment.Nodes
	deployments *store.Store[*deployment.Record]
}

// New returns the registry function.
func New(deps Deps) runtime.Function {
	r := &registry{bus: deps.Bus, nodes: deps.Nodes}
	if deps.Bus != nil {
		bucket := deps.Bus.Bucket(spec.Functions)
		r.entries, r.now = runtime.Store(bucket, entryCodec), bucket.Now
		r.dead.JS = deps.Bus.Account().Link().JS
		r.inbox = custom.RegistryReplies + "." + rand.Text()
	}
	if deps.Nodes != nil {
		r.deployments = runtime.Store(deps.Bus.Bucket(spec.Deployments), DeploymentCodec)
	}
	function := []string{"function"}
	return runtime.Function{
		Name: wire.Registry, Version: "1.0.0", Description: "keeps track of your own functions", Added: true, Provisions: true, Replays: true,
		Buckets: []runtime.Use{{Bucket: spec.Functions, Writes: true}},
		Keys:    []runtime.Key{definitionKeys},
		Tasks:   []func(context.Context){r.sweepSources},
		Gauges:  r.waitingGauges(),
		Glance:  &spec.StatusSection{Title: "functions", More: listCommand, Ops: []string{"list", "status", "history", "timers"}, Optional: true, Look: summarize},
		Ops: slices.Concat([]runtime.Op{
			runtime.NewOp[wire.Page, wire.CustomFunctions](runtime.Op{
				Name: "list", Description: "list the custom functions with their replicas and problems", Command: spec.Command{Lists: "function"},
			}, r.list),
			runtime.NewOp[struct{}, wire.Unregistered](runtime.Op{
				Name: "remove", Description: "forget a hosted or stopped function and dead-letter its triggers, but keep its records", IDs: function, Changes: true,
				Codes: []wire.Code{wire.FunctionRunning, wire.RequestIDReused, wire.Contended, wire.CorruptRecord}, Command: spec.Command{Examples: []string{"counter"}},
			}, r.remove),
			runtime.NewOp[custom.Report, custom.FunctionLevel](runtime.Op{
				Name: custom.OpReport, Description: "record the heartbeat of a custom function's replica", IDs: function, Private: true,
				Codes: []wire.Code{wire.Contended, wire.CorruptRecord},
			}, r.report),
			runtime.NewOp[custom.EventQuery, custom.EventPage](runtime.Op{
				Name: custom.OpEvents, Description: "read events for a custom function's reaction, or its timers", IDs: []string{"function", "kind"}, Private: true,
			}, r.events),
		}, r.deadLetterOps(), r.sendOps(), r.storageOps(), r.definitionOps(), r.sourceOps(), r.inspectOps(), r.pauseOps(), r.deploymentOps()),
	}
}

// DeploymentCodec is for the nodes too, which store their verdicts on candidates.
var DeploymentCodec = store.Codec[*deployment.Record]{
	New: func() *deployment.Record { return &deployment.Record{} }, Decode: deployment.Decode,
	Encode: (*deployment.Record).Encode, Clone: (*deployment.Record).Clone,
}

var entryCodec = store.Codec[*entry]{
	New: func() *entry { return &entry{} },
	Decode: func(value []byte) (*entry, error) {
		e := &entry{}
		return e, json.Unmarshal(value, e)
	},
	Encode: func(e *entry) []byte {
		value, _ := json.Marshal(e, json.Deterministic(true)) // every field was decoded from JSON or is a time
		return value
	},
	Clone: (*entry).clone,
}

func (r *registry) report(ctx context.Context, req *runtime.Request[custom.Report]) (any, error) {
	if err := r.recordReport(ctx, req); err != nil {
		return nil, err
	}

	// A released replica ignores the reply, so the level is not read for it.
	if id := req.Body.Replica; id != custom.HostedReplica && custom.ReplicaLevel(id) == release.Ungated {
		return custom.FunctionLevel{}, nil
	}
	return r.levelOf(ctx, req.IDs[0]), nil
}

func (r *registry) recordReport(ctx context.Context, req *runtime.Request[custom.Report]) error {
	function, report := req.IDs[0], req.Body
	if err := checkReport(function, report); err != nil {
		return err
	}
	if report.Replica == custom.HostedReplica && r.nodes == nil {
		return nil // a node will answer a later report
	} else if report.Replica == custom.HostedReplica {
		// A replica that a removal has overtaken must not bring its consumers back.
		if stored, err := r.deployments.View(ctx, function); err != nil || !stored.Doc.IsDeployed() {
			return err
		}
		return r.afterReport(ctx, function, req)
	}
	// Record the report first, so that status shows a function whose storage cannot be created.
	now := r.now().UTC()
	_, err := r.entries.Update(ctx, function, store.Origin{}, func(e *entry, _ uint64) (bool, error) { return true, e.record(report, now) })
	return cmp.Or(r.afterReport(ctx, function, req), err)
}

func (r *registry) remove(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
	function := req.IDs[0]
	if err := checkName(function); err != nil {
		return nil, err
	}
	reply, err := r.unregister(ctx, function, req.Origin)
	if err != nil {
		return nil, err
	}

	// A repeat of the request continues here, unless the function is back.
	p, err := r.presenceOf(ctx, function)
	if err != nil || !p.isRemoved() {
		return reply, err
	}
	isDone, err := r.backlogOf(function).Retire(ctx)
	reply.Unfinished = !isDone
	return reply, err
}

func (r *registry) unregister(ctx context.Context, function string, origin store.Origin) (wire.Unregistered, error) {
	if first, isRetry, err := r.entries.Recall(origin); isRetry || err != nil {
		return wire.Unregistered{Function: function, Changed: first.Changed}, err
	}
	wasHosted, isBack, err := r.undeploy(ctx, function, origin)
	if err != nil || isBack {
		return wire.Unregistered{Function: function, Changed: wasHosted}, err
	}
	result, err := r.entries.UpdateAlone(ctx, function, origin, func(e *entry, at store.Position) (store.Decision, error) {
		if isRunning := len(e.live(r.now())) > 0; isRunning && wasHosted { // the other replicas carry on
			return store.Decision{}, nil
		} else if isRunning {
			return store.Decision{}, wire.Errorf(wire.FunctionRunning, "function %s has reported within the last %v; stop all its replicas first", function, custom.ReportLifetime)
		}
		if err := r.removeDefinition(ctx, function); err != nil {
			return store.Decision{}, err
		}
		// A replica that starts now finds its consumers missing, and has them created again.
		return store.Decision{Removed: at.Revision != 0 || wasHosted}, cmp.Or(r.bus.DeleteConsumers(ctx, function), r.releaseSubjects(ctx, function))
	})
	return wire.Unregistered{Function: function, Changed: result.Changed || wasHosted}, err
}
