// Package rollout is the function that makes one change to the agents of many hives, a few hives at
// a time. If changed hives do not stay healthy, the rollout halts or rolls back.
//
// Start with [New] for the ops that operators call, then read driver.go. All decisions are made by
// the deterministic state machine in package machine; this package does the I/O.
//
// The whole state of a rollout is in a key-value bucket: one record, plus blocks, which are further
// keys that hold the progress of its hives. Each revision of the record is a work item that any
// replica may take. The replica runs one reconcile pass. It observes the hives' declarations and
// reports. It asks the declare function to write the changes that an earlier pass selected. It then
// saves the outcome and the next selection.
//
// Invariants:
//
//   - The decision to change a hive is saved before the hive is changed.
//   - A rollout changes a hive at most once and rolls it back at most once.
//   - Another writer's change to the same agents is never overwritten.
//   - At most one active (running, paused or rolling back) rollout covers a given agent on a given
//     hive. A later rollout inherits the hives that an earlier one left unhealthy, and counts them
//     against its own failure budget.
//
// A running rollout cannot hang, because every wait for a hive has a deadline, and the work of a
// replica that dies passes to the other replicas.
//
// There are two known limits. A hive may go out of sync with its declaration between a pass's
// observation and its writes, and the pass may then exceed the failure budget. A rollback reads the
// old values from the declaration's history, which retains only 256 revisions, so it cannot revert
// an older change.
package rollout

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Version is the version that the function advertises as a NATS micro service.
const Version = "1.0.0"

// Deps holds the dependencies of the function. With the zero value, [New] returns a function that
// describes its ops and permissions but cannot serve requests.
type Deps struct {
	Rollouts store.Log // bucket [spec.Rollouts]: the rollouts' records and blocks
	Wanted   store.Log // bucket [spec.Wanted]: the hives' declarations; read-only
	Reported store.Log // bucket [spec.Reported]: the hives' reports; read-only
	Secrets  store.Log // bucket [spec.Secrets], to pin the versions of secrets; may be nil
	Ask      Ask
	Now      func() time.Time // the NATS server's clock, which also timestamps reports
	NewID    func() string    // returns a new UUID
	Log      *slog.Logger
}

// Ask sends a request to the declare function and decodes the reply into reply. If body has a
// method Headers() map[string]string, the request must carry those headers.
type Ask func(ctx context.Context, subject string, body, reply any) error

// function is the state of the rollout function in one replica.
type function struct {
	Deps
	records   *store.Store[*machine.Record]
	cache     atomic.Pointer[driverCache] // what passes have read from the buckets; replaced by an empty cache when idle
	catalog   *catalog                    // in-memory list of all rollouts
	claimLock chan struct{}               // held while this replica makes a rollout active
}

// New returns the rollout function.
func New(deps Deps) spec.Function {
	f := &function{Deps: deps}
	if deps.Rollouts != nil {
		f.records = store.New(deps.Rollouts, machine.Codec, store.Config{Now: deps.Now})
		f.cache.Store(newDriverCache(deps))
		f.catalog, f.claimLock = newCatalog(deps.Rollouts), make(chan struct{}, 1)
	}
	ids := []string{"rollout"} // the ops' one subject parameter: the rollout's name
	transitionCodes := []wire.Code{wire.RolloutNotFound, wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended}
	transitionOp := func(op, description string, transition func(*machine.Record) bool) spec.Op {
		return spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
			Name: op, IDs: ids, Changes: true, Description: description, Command: namedCommand, Codes: transitionCodes,
		}, f.transitionHandler(op, transition))
	}
	return spec.Function{
		Name: wire.Rollout, Version: Version, Description: "makes one change on many hives, a few at a time", Added: true,
		Buckets: []spec.Use{
			{Bucket: spec.Rollouts, Writes: true, Views: true, Index: true}, {Bucket: spec.Wanted, Index: true}, {Bucket: spec.Reported, Index: true},
			{Bucket: spec.Secrets, Added: true},
		},
		Keys: []spec.Key{
			{Bucket: wire.BucketRollouts, Key: wire.RolloutBlockKeys, Writes: true},
			{Bucket: wire.BucketRollouts, Key: wire.KeyRolloutsActive, Writes: true},
		},
		Asks:  declareSubjects(),
		Tasks: []func(context.Context){f.evictIdleCache},
		// Handover is the consumer's ack wait: the time after which a work item passes to another
		// replica.
		Workers:      []spec.Worker{{Bucket: spec.Rollouts, Durable: wire.DurableRollout, Step: f.step, Handover: redeliverAfter}},
		Gauges:       []spec.Gauge{f.stateGauge()},
		Glance:       statusSection,
		AfterRestore: f.stopAfterRestore,
		Ops: []spec.Op{
			spec.NewOp[wire.RolloutStart, wire.RolloutStarted](spec.Op{
				Name: "start", IDs: ids, Changes: true, Command: startCommand,
				Codes:       []wire.Code{wire.HiveNotDeclared, wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Description: "starts a rollout that changes agents on many hives",
			}, f.start),
			spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
				Name: "status", IDs: ids, Codes: []wire.Code{wire.RolloutNotFound, wire.CorruptRecord}, Command: namedCommand,
				Description: "shows a rollout's progress and what it is waiting for",
			}, f.status),
			transitionOp("pause", "stops changing hives until the rollout is resumed", (*machine.Record).Pause),
			transitionOp("resume", "continues a paused or halted rollout", (*machine.Record).Resume),
			transitionOp("return", "rolls back the changes of a rollout", (*machine.Record).RollBack),
			spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
				Name: "cancel", IDs: ids, Changes: true, Added: true, Command: namedCommand, Codes: transitionCodes,
				Description: "ends a rollout and leaves its hives as they are",
			}, f.cancel),
			spec.NewOp[struct{}, wire.RolloutRemoved](spec.Op{
				Name: "remove", IDs: ids, Changes: true, Added: true, Command: namedCommand,
				Codes:       []wire.Code{wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Description: "deletes a rollout that has ended",
			}, f.remove),
			spec.NewOp[wire.Page, wire.Rollouts](spec.Op{
				// Lists makes shell completion use this op to find rollout names. Omit hides the
				// reply's "summary" field in the CLI's table output.
				Name: "list", Description: "lists all rollouts, in pages", Command: spec.Command{Lists: "rollout", Omit: []string{"summary"}},
			}, f.list),
		},
	}
}

// now returns the time by the NATS server's clock, so that all replicas that drive a rollout agree
// on it.
func (f *function) now() machine.Millis { return machine.Millis(f.Now().UnixMilli()) }
