// Package join implements the ops that bring a rack into a cluster. The sleds form a trust quorum,
// start their agents and save the rack's network config, and an operator's complete request ends
// the join. A joined rack accepts one change at a time to its members or its network config.
//
// Each rack has one record in a key-value bucket. Operator requests only update that record
// (start.go, complete.go, change.go). The driver (driver.go) receives each revision as a work item,
// sends the sleds the requests that the record's state calls for, and saves the results in the
// record. The coordinator generates the rack secret and distributes the shares; the control plane
// never sees the secret. The sleds commit an epoch once all have stored their share.
//
// Start reading at [New]. Package machine holds the state machine, package rackconfig validates
// requests, and package rackfile converts TOML files to requests.
//
// # Invariants
//
//   - A rack has one quorum configuration per epoch. Epochs and generations only increase.
//   - A sled is a member only after it has committed an epoch.
//   - Sled IDs and subnets are stored before the first agent is started.
//   - Once a complete request is accepted, the join accepts no other config and its generation is
//     fixed.
//   - A sled's ack of a commit or network config no longer counts once the sled reports having lost
//     its state. A join finishes only after all sleds have acked the config in one round of
//     requests, except that a few that acked earlier and have since gone silent may be skipped.
//   - If two racks list the same sled, only one of them gets it.
//   - A record that is behind its sleds, as after a restore, starts no epoch, accepts no config and
//     erases no sled. An adopt request rebuilds it from the sleds (adopt.go).
//
// # Failure handling
//
// Requests to unresponsive sleds are retried, an unresponsive coordinator is replaced, and other
// replicas take over the work of a failed replica. If a sled loses its share while an epoch is being
// committed, it receives a share in a new epoch. After a later loss, a members request starts that
// epoch, and can replace sleds that are gone. It needs a threshold of the shares.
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

// Version is the version of the join function's NATS micro service.
const Version = "1.0.0"

// Deps holds the dependencies of the join function. With the zero Deps, New returns a function that
// describes its ops but cannot serve them.
type Deps struct {
	Racks    store.Log // bucket [spec.Racks]: one record per rack
	Networks store.Log // bucket [spec.Networks]: network configs
	Sleds    store.Log // bucket [spec.Sleds]: the sleds' periodic announcements
	// Ask sends a request to a sled and decodes the reply. It fails with a [*wire.Error], or with
	// [spec.ErrSilent] if no reply arrives.
	Ask func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error
	// Label calls the declare.label op for a hive that runs on a sled. If it is nil, no hives are
	// labeled.
	Label func(ctx context.Context, hive string, body wire.Label, reply *wire.Labelled) error
	// Report reads the latest report of a hive. It fails with [errors.ErrUnsupported] if the NATS user
	// may not read it. In that case, or if it is nil, any hive that a sled names is labeled.
	Report func(ctx context.Context, hive string) (wire.Revision, error)
	NewID  func() string // generates a UUID
	Now    func() time.Time
	Log    *slog.Logger // nil disables logging
}

// function is the state that the handlers and the driver share within one replica.
type function struct {
	Deps
	log          *slog.Logger
	racks        *store.Store[*machine.Record]
	requestSlots chan struct{} // semaphore that limits concurrent requests to sleds

	completions chan string        // names of racks for watchCompletions to monitor
	adopted     chan machine.Rival // racks whose removed sleds and hives sledDiscovery must reconcile

	announced   atomic.Pointer[announced]   // written by sledDiscovery
	subnetCache atomic.Pointer[subnetIndex] // used by racksSharingSubnet
}

// maxSledRequests limits the requests to sleds that one replica has in flight.
const maxSledRequests = 512

// New returns the definition of the join function: its ops, buckets and background work.
func New(deps Deps) spec.Function {
	f := &function{Deps: deps, log: cmp.Or(deps.Log, slog.New(slog.DiscardHandler)), requestSlots: make(chan struct{}, maxSledRequests)}
	if f.Now == nil {
		f.Now = time.Now
	}
	if deps.Racks != nil {
		f.racks = store.New(deps.Racks, machine.Codec, store.Config{EventType: spec.Racks.EventType, Now: deps.Now})
		f.completions = make(chan string, completionQueue)
	}
	rack := []string{"rack"}
	joinCodes := []wire.Code{
		wire.MultirackJoinInProgress, wire.MultirackJoinCompleted, wire.MultirackJoinFailed, wire.StillInitializing,
		wire.AlreadyInitialized, wire.InitializationFailed, wire.RequestIDReused, wire.CorruptRecord, wire.Contended,
	}
	changeCodes := func(extra ...wire.Code) []wire.Code {
		return append(extra, wire.RackNotFound, wire.MultirackJoinInProgress, wire.MultirackJoinFailed, wire.InitializationFailed,
			wire.RequestIDReused, wire.CorruptRecord, wire.Contended)
	}
	discovery := newSledDiscovery(f)
	toml := func(f spec.Format) map[string]spec.Format { return map[string]spec.Format{".toml": f} }
	fromFile := spec.Command{Examples: []string{"r2 -f rack.json", "r2 -f rack.toml"}, Formats: toml(rackfile.Join)}
	readCodes := []wire.Code{wire.CorruptRecord}
	return spec.Function{
		Name: wire.Join, Version: Version, Description: "brings racks of sleds into a cluster",
		Buckets: []spec.Use{
			{Bucket: spec.Racks, Writes: true, Views: true}, {Bucket: spec.Networks, Writes: true, Log: true}, {Bucket: spec.Sleds},
		},
		Keys: []spec.Key{{Bucket: wire.BucketReported, Key: "*", Added: true}}, // see unconfirmedHives
		Asks: append(sledOps(), spec.Ask{Function: wire.Sled, Subject: wire.SledSubjects(wire.SledRackState), Added: true},
			spec.Ask{Function: wire.Declare, Subject: wire.Subject(wire.Declare, "label", "*"), Added: true}),
		Glance: statusSection,
		Gauges: []spec.Gauge{f.racksByState()},
		Workers: []spec.Worker{{
			// Each sled announcement makes the waiting racks run Step again at once.
			Bucket: spec.Racks, Durable: wire.DurableJoin, Wake: spec.Sleds, Step: f.step, Heard: discovery.enqueue,
		}},
		Tasks: []func(context.Context){discovery.run, f.watchCompletions},
		Ops: []spec.Op{
			spec.NewOp[wire.JoinRequest, wire.JoinStarted](spec.Op{
				Name: "start", IDs: rack, Changes: true, Codes: append(joinCodes, wire.MembershipChangeNoLongerAllowed),
				Description: "starts a join, or corrects a join in progress",
				Command:     fromFile,
			}, f.start),
			spec.NewOp[struct{}, Status](spec.Op{
				Name: "status", IDs: rack, Codes: readCodes, Description: "shows a rack's state and what it is waiting for",
				Command: spec.Command{Omit: []string{"config", "sled_id", "rack_id"}},
			}, f.status),
			spec.NewOp[struct{}, wire.JoinCompleted](spec.Op{
				Name: "complete", IDs: rack, Changes: true,
				Codes: append(joinCodes, wire.MultirackJoinNotStarted, wire.MultirackJoinPendingConfigUpdate,
					wire.MultirackJoinGenerationUnavailable),
				Description: "stops config updates, waits for the join, and returns the generation of its network config",
				Command:     spec.Command{Timeout: time.Minute},
			}, f.complete),
			spec.NewOp[wire.JoinRequest, wire.RackInitializing](spec.Op{
				Name: "initialize", IDs: rack, Changes: true, Codes: joinCodes,
				Description: "initializes a rack on its own, without joining a cluster",
				Command:     fromFile,
			}, f.initialize),
			spec.NewOp[struct{}, wire.RackOperation](spec.Op{
				Name: "operation", IDs: rack, Codes: readCodes, Description: "shows the status of a rack's join or initialization",
			}, f.operation),
			spec.NewOp[struct{}, wire.RackNetwork](spec.Op{
				Name: "network", IDs: rack, Codes: append(readCodes, wire.RackNotFound),
				Description: "shows the network config in force in a rack, with secrets redacted",
			}, f.network),
			spec.NewOp[wire.RackMembers, wire.JoinStarted](spec.Op{
				Name: "members", IDs: rack, Changes: true, Added: true,
				Codes:       changeCodes(wire.ChangeInProgress, wire.MembershipChangeNoLongerAllowed, wire.TooFewMembers, wire.NoSubnetLeft, wire.RecordBehind),
				Description: "sets the sleds of a joined rack, adding and removing members while preserving its secret",
				Command: spec.Command{
					Examples: []string{"r2 --trust-quorum-peers 913-0000019:2FAKE001,913-0000019:2FAKE002,913-0000019:2FAKE004"},
					Help:     map[string]string{"trust_quorum_peers": "The complete list of the rack's sleds; sleds not listed are removed."},
					Formats:  toml(rackfile.Members),
				},
			}, f.members),
			spec.NewOp[wire.RackConfigure, wire.JoinStarted](spec.Op{
				Name: "configure", IDs: rack, Changes: true, Added: true, Codes: changeCodes(wire.ChangeInProgress, wire.RecordBehind),
				Description: "applies a network config to a joined rack on trial: unless it is confirmed in time, every sled rolls back",
				Command: spec.Command{
					Examples: []string{"r2 --rack-network-config @network.json --confirm-within 2m"},
					Help:     map[string]string{"confirm_within": "How long the trial lasts (default 5m); 0s confirms immediately."},
					Formats:  toml(rackfile.Configure),
				},
			}, f.configure),
			spec.NewOp[wire.RackConfirm, wire.JoinStarted](spec.Op{
				Name: "confirm", IDs: rack, Changes: true, Added: true, Codes: changeCodes(wire.StaleGeneration),
				Description: "confirms the network config on trial, making it permanent",
				Command:     spec.Command{Examples: []string{"r2 --generation 2"}, Help: map[string]string{"generation": "The generation that configure returned."}},
			}, f.confirm),
			spec.NewOp[wire.RackAdopt, wire.JoinStarted](spec.Op{
				Name: "adopt", IDs: rack, Changes: true, Added: true,
				Codes: []wire.Code{
					wire.RackNotFound, wire.TooFewMembers, wire.MultirackJoinNotStarted, wire.RequestIDReused, wire.CorruptRecord, wire.Contended,
				},
				Description: "updates or creates a rack's record from what its sleds store, as after a restore",
				Command: spec.Command{Examples: []string{"r2"}, Help: map[string]string{
					"rack_id": "The ID of a rack without a record, as muster status shows it.",
					"force":   "If too few sleds have a share of the newest secret, give it up and continue with an earlier one.",
				}},
			}, f.adopt),
			spec.NewOp[wire.RackReset, wire.RackWasReset](spec.Op{
				Name: "reset", IDs: rack, Changes: true, Codes: []wire.Code{wire.RackNotFound, wire.RecordBehind, wire.CorruptRecord, wire.Contended},
				Description: "erases the rack's state from every sled and deletes the rack",
				Command: spec.Command{Examples: []string{"r2 --confirm r2"}, Help: map[string]string{
					"confirm": "The rack's name, repeated as a safeguard.", "force": "Reset even if the record is behind the sleds, or some sleds do not respond; those sleds keep their state.",
				}},
			}, f.reset),
			spec.NewOp[wire.Page, wire.Racks](spec.Op{
				Name: "racks", Description: "lists all racks, in pages",
				Command: spec.Command{Lists: "rack"},
			}, f.listRacks),
			spec.NewOp[wire.Page, wire.Sleds](spec.Op{
				Name: "sleds", Description: "lists all sleds that announce themselves, in pages",
			}, f.listSleds),
		},
	}
}
