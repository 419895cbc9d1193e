// Package rollout makes one change on many hives, a few at a time, and stops or takes it back when they do not stay healthy.
//
// Roles: an operator starts, pauses, resumes and returns; the rollout's record, with its blocks of hives, is all that is known; any
// replica takes a revision of the record as a work item, looks at declarations and reports, asks declare for the changes that the
// record has places for, and writes what came of it.
//
// What always holds: a place is stored before its hive is changed; a hive is changed once and taken back once; nobody else's change of
// these agents is overwritten; of two rollouts of an agent on a hive one is under way, and the later one inherits the hives that the earlier
// one left unhealthy. What makes progress: every wait for a hive has a
// deadline, and a replica that dies leaves its work to the others. The gaps: a hive may go off between a look and its changes, and a
// change is taken back from the hive's history, which keeps 256 revisions.
//
// The decisions are pure and stand in package machine.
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

// Version is the version of the function on the bus.
const Version = "1.0.0"

// Deps are what the function needs to run. A Function made of none tells what it is but cannot serve.
type Deps struct {
	Rollouts store.Log // bucket of record [spec.Rollouts]
	Wanted   store.Log // bucket [spec.Wanted], only read
	Reported store.Log // bucket [spec.Reported], only read
	Ask      Ask
	Now      func() time.Time // by the clock that dates reports
	NewID    func() string    // makes UUIDs
	Log      *slog.Logger
}

// Ask sends declare a request and decodes its reply. A body with a method Headers has those sent with it.
type Ask func(ctx context.Context, subject string, body, reply any) error

type function struct {
	Deps
	records *store.Store[*machine.Record]
	view    atomic.Pointer[view]
	catalog *catalog
	claims  chan struct{} // holds a token while this replica activates a rollout
}

// New makes the function.
func New(deps Deps) spec.Function {
	f := &function{Deps: deps}
	if deps.Rollouts != nil {
		f.records = store.New(deps.Rollouts, machine.Codec, store.Config{Now: deps.Now})
		f.view.Store(newView(deps))
		f.catalog, f.claims = newCatalog(deps.Rollouts), make(chan struct{}, 1)
	}
	name := []string{"rollout"}
	steerCodes := []wire.Code{wire.RolloutNotFound, wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended}
	steer := func(op, description string, turn func(*machine.Record) bool) spec.Op {
		return spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
			Name: op, IDs: name, Changes: true, Description: description, Command: namedCommand, Codes: steerCodes,
		}, f.steer(op, turn))
	}
	return spec.Function{
		Name: wire.Rollout, Version: Version, Description: "makes one change on many hives, a few at a time", Added: true,
		Buckets: []spec.Use{
			{Bucket: spec.Rollouts, Writes: true, Views: true, Index: true}, {Bucket: spec.Wanted, Index: true}, {Bucket: spec.Reported, Index: true},
		},
		Keys: []spec.Key{
			{Bucket: wire.BucketRollouts, Key: wire.RolloutBlockKeys, Writes: true},
			{Bucket: wire.BucketRollouts, Key: wire.KeyRolloutsActive, Writes: true},
		},
		Asks:    asksOfDeclare(),
		Tasks:   []func(context.Context){f.forget},
		Workers: []spec.Worker{{Bucket: spec.Rollouts, Durable: wire.DurableRollout, Step: f.step, Handover: handover}},
		Gauges:  []spec.Gauge{f.byState()},
		Glance:  glance,
		Ops: []spec.Op{
			spec.NewOp[wire.RolloutStart, wire.RolloutStarted](spec.Op{
				Name: "start", IDs: name, Changes: true, Command: startCommand,
				Codes:       []wire.Code{wire.HiveNotDeclared, wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Description: "begins to change agents on many hives",
			}, f.start),
			spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
				Name: "status", IDs: name, Codes: []wire.Code{wire.RolloutNotFound, wire.CorruptRecord}, Command: namedCommand,
				Description: "how far a rollout has come, and what it waits for",
			}, f.status),
			steer("pause", "changes no more hives until it is resumed", (*machine.Record).Pause),
			steer("resume", "goes on with a rollout that is paused or has halted", (*machine.Record).Resume),
			steer("return", "takes back what a rollout has changed", (*machine.Record).Return),
			spec.NewOp[struct{}, wire.RolloutStatus](spec.Op{
				Name: "cancel", IDs: name, Changes: true, Added: true, Command: namedCommand, Codes: steerCodes,
				Description: "ends a rollout and leaves its hives as they are",
			}, f.cancel),
			spec.NewOp[struct{}, wire.RolloutRemoved](spec.Op{
				Name: "remove", IDs: name, Changes: true, Added: true, Command: namedCommand,
				Codes:       []wire.Code{wire.RolloutState, wire.RequestIDReused, wire.CorruptRecord, wire.Contended},
				Description: "deletes a rollout that has ended",
			}, f.remove),
			spec.NewOp[wire.Page, wire.Rollouts](spec.Op{
				Name: "list", Description: "all rollouts, in pages", Command: spec.Command{Lists: "rollout", Omit: []string{"summary"}},
			}, f.list),
		},
	}
}

// now is the time by the server's clock, which all drivers share.
func (f *function) now() machine.Millis { return machine.Millis(f.Now().UnixMilli()) }
