// Package join brings a rack of sleds into a cluster. The sleds form a trust quorum, start their agents and take the
// rack's network config; the control plane then completes the join.
//
// Roles: an operator asks to start, and corrects by asking again; the rack's record, one key of one bucket, is all that is
// known; the driver takes each revision of a record as a work item, asks sleds what the record says is next, and writes
// what they answered; one of the sleds coordinates and makes the secret, which nobody else ever sees whole.
//
// What always holds: one configuration for a rack and epoch; epochs and generations only rise; only who has committed is a
// member; ids and subnets are stored before the first sled is started; after complete was accepted the join takes no config, and
// its generation never changes; what a sled has lost since it acked it counts no more, and no rack is done before all have it
// at one time; of two racks that name a sled one has it. What makes progress: a sled that is silent is asked again, a
// coordinator that is silent is replaced, a replica that dies leaves its work to the others, and a sled that lost its store is
// given its share in another epoch. The gap: once too few others have committed for that, or all have, it holds its rack up
// until an operator resets it.
//
// A rack that has joined takes changes, one at a time: other members, or another network config. They pass through the same states.
//
// The decisions are pure and stand in package machine; what is wrong with a network config is told by package rackconfig.
package join

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"muster/functions/join/machine"
	"muster/functions/join/rackfile"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Version is the version of the function on the bus.
const Version = "1.0.0"

// Deps are what the function needs to run. A Function made of none tells what it is but cannot serve.
type Deps struct {
	Racks    store.Log // bucket of record [spec.Racks]
	Networks store.Log // bucket of record [spec.Networks]
	Sleds    store.Log // bucket [spec.Sleds]
	// Ask sends a sled a request and decodes its reply; it fails with a [*wire.Error] or [spec.ErrSilent].
	Ask func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error
	// Label asks declare.label for a hive that a sled is; nil labels none.
	Label func(ctx context.Context, hive string, body wire.Label, reply *wire.Labelled) error
	NewID func() string // makes UUIDs
	Now   func() time.Time
	Log   *slog.Logger // nil logs nothing
}

type function struct {
	Deps
	log   *slog.Logger
	racks *store.Store[*machine.Record]
	asks  chan struct{} // bounds the requests to sleds under way

	completions chan string // racks for watchCompletions

	neighbours atomic.Pointer[neighbours]
}

// maxAsks is how many requests to sleds a replica has under way.
const maxAsks = 512

// New makes the function.
func New(deps Deps) spec.Function {
	f := &function{Deps: deps, log: cmp.Or(deps.Log, slog.New(slog.DiscardHandler)), asks: make(chan struct{}, maxAsks)}
	if f.Now == nil {
		f.Now = time.Now
	}
	if deps.Racks != nil {
		f.racks = store.New(deps.Racks, machine.Codec, store.Config{EventType: spec.Racks.EventType, Now: deps.Now})
		f.completions = make(chan string, completionQueue)
	}
	rack := []string{"rack"}
	stands := []wire.Code{
		wire.MultirackJoinInProgress, wire.MultirackJoinCompleted, wire.MultirackJoinFailed, wire.StillInitializing,
		wire.AlreadyInitialized, wire.InitializationFailed, wire.RequestIDReused, wire.CorruptRecord, wire.Contended,
	}
	changes := func(own ...wire.Code) []wire.Code {
		return append(own, wire.RackNotFound, wire.MultirackJoinInProgress, wire.MultirackJoinFailed, wire.InitializationFailed,
			wire.RequestIDReused, wire.CorruptRecord, wire.Contended)
	}
	roll := newRollCall(f)
	toml := func(f spec.Format) map[string]spec.Format { return map[string]spec.Format{".toml": f} }
	fromFile := spec.Command{Examples: []string{"r2 -f rack.json", "r2 -f rack.toml"}, Formats: toml(rackfile.Join)}
	reads := []wire.Code{wire.CorruptRecord}
	return spec.Function{
		Name: wire.Join, Version: Version, Description: "brings racks of sleds into a cluster",
		Buckets: []spec.Use{
			{Bucket: spec.Racks, Writes: true, Views: true}, {Bucket: spec.Networks, Writes: true, Log: true}, {Bucket: spec.Sleds},
		},
		Asks:   append(asksOfSleds(), spec.Ask{Function: wire.Declare, Subject: wire.Subject(wire.Declare, "label", "*"), Added: true}),
		Glance: glance,
		Gauges: []spec.Gauge{f.racksByState()},
		Workers: []spec.Worker{{
			Bucket: spec.Racks, Durable: wire.DurableJoin, Wake: spec.Sleds, Step: f.step, Heard: roll.hear,
		}},
		Tasks: []func(context.Context){roll.run, f.watchCompletions},
		Ops: []spec.Op{
			spec.NewOp[wire.JoinRequest, wire.JoinStarted](spec.Op{
				Name: "start", IDs: rack, Changes: true, Codes: append(stands, wire.MembershipChangeNoLongerAllowed),
				Description: "starts a join, or corrects one that is under way",
				Command:     fromFile,
			}, f.start),
			spec.NewOp[struct{}, Status](spec.Op{
				Name: "status", IDs: rack, Codes: reads, Description: "how far a rack has come",
				Command: spec.Command{Omit: []string{"config", "sled_id", "rack_id"}},
			}, f.status),
			spec.NewOp[struct{}, wire.JoinCompleted](spec.Op{
				Name: "complete", IDs: rack, Changes: true,
				Codes: append(stands, wire.MultirackJoinNotStarted, wire.MultirackJoinPendingConfigUpdate,
					wire.MultirackJoinGenerationUnavailable),
				Description: "stops config updates, waits for the join, and returns the generation of its network config",
				Command:     spec.Command{Timeout: time.Minute},
			}, f.complete),
			spec.NewOp[wire.JoinRequest, wire.RackInitializing](spec.Op{
				Name: "initialize", IDs: rack, Changes: true, Codes: stands,
				Description: "initializes a rack that joins nobody",
				Command:     fromFile,
			}, f.initialize),
			spec.NewOp[struct{}, wire.RackOperation](spec.Op{
				Name: "operation", IDs: rack, Codes: reads, Description: "which operation a rack is in",
			}, f.operation),
			spec.NewOp[struct{}, wire.RackNetwork](spec.Op{
				Name: "network", IDs: rack, Codes: append(reads, wire.RackNotFound),
				Description: "the network config in force in a rack, its secrets redacted",
			}, f.network),
			spec.NewOp[wire.RackMembers, wire.JoinStarted](spec.Op{
				Name: "members", IDs: rack, Changes: true, Added: true,
				Codes:       changes(wire.ChangeInProgress, wire.MembershipChangeNoLongerAllowed, wire.TooFewMembers, wire.NoSubnetLeft),
				Description: "says which sleds a joined rack has: adds and removes them, and carries its secret on",
				Command: spec.Command{
					Examples: []string{"r2 --trust-quorum-peers 913-0000019:2FAKE001,913-0000019:2FAKE002,913-0000019:2FAKE004"},
					Help:     map[string]string{"trust_quorum_peers": "All sleds that the rack is to have; others are removed."},
					Formats:  toml(rackfile.Members),
				},
			}, f.members),
			spec.NewOp[wire.RackConfigure, wire.JoinStarted](spec.Op{
				Name: "configure", IDs: rack, Changes: true, Added: true, Codes: changes(wire.ChangeInProgress),
				Description: "puts another network config on trial in a joined rack: unless it is confirmed in time, every sled goes back",
				Command: spec.Command{
					Examples: []string{"r2 --rack-network-config @network.json --confirm-within 2m"},
					Help:     map[string]string{"confirm_within": "How long the trial lasts (default 5m); 0s confirms at once."},
					Formats:  toml(rackfile.Configure),
				},
			}, f.configure),
			spec.NewOp[wire.RackConfirm, wire.JoinStarted](spec.Op{
				Name: "confirm", IDs: rack, Changes: true, Added: true, Codes: changes(wire.StaleGeneration),
				Description: "keeps the network config that is on trial",
				Command:     spec.Command{Examples: []string{"r2 --generation 2"}, Help: map[string]string{"generation": "The one that configure has answered."}},
			}, f.confirm),
			spec.NewOp[wire.RackReset, wire.RackWasReset](spec.Op{
				Name: "reset", IDs: rack, Changes: true, Codes: []wire.Code{wire.RackNotFound, wire.CorruptRecord, wire.Contended},
				Description: "has every sled forget the rack, and forgets it",
				Command: spec.Command{Examples: []string{"r2 --confirm r2"}, Help: map[string]string{
					"confirm": "The rack's name once more.", "force": "Also when sleds do not answer; they keep what they have.",
				}},
			}, f.reset),
			spec.NewOp[wire.Page, wire.Racks](spec.Op{
				Name: "racks", Description: "all racks, in pages",
				Command: spec.Command{Lists: "rack"},
			}, f.list),
			spec.NewOp[wire.Page, wire.Sleds](spec.Op{
				Name: "sleds", Description: "all sleds that answer, in pages",
			}, f.sleds),
		},
	}
}
