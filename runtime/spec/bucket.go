package spec

import "muster/wire"

// This file lists Muster's buckets. The Description strings are part of the stream configs that are
// stored in NATS, so they must not change.

// BucketSpec describes a JetStream key-value bucket. Package kv derives the bucket's stream config
// from it.
//
// A bucket with Record or Leases set is read only from the stream's leader, and allows atomic batch
// writes. A bucket with neither keeps one value per key, and allows direct reads from followers.
type BucketSpec struct {
	Name        string
	Description string
	Names       int    // number of dot-separated tokens in a key; 0 means 1
	Record      bool   // holds authoritative state, and retains each key's earlier values
	Leases      bool   // holds keys that expire unless they are renewed
	EventType   string // CloudEvents type of the event that each write produces; "" for no events
	Function    string // the custom function that owns the bucket; "" for a built-in bucket
}

// Buckets of the declare function: each hive's declaration (Wanted), report and labels.
var (
	Wanted = BucketSpec{
		Name: wire.BucketWanted, Record: true, EventType: wire.EventHiveDeclared,
		Description: "what each hive should run; key: hive",
	}
	Reported = BucketSpec{Name: wire.BucketReported, Description: "what each hive runs; key: hive"}
	Labels   = BucketSpec{Name: wire.BucketLabels, Record: true, Description: "labels by which hives are selected; key: hive"}
)

// Buckets of the join function: each rack's progress, the generations of its network config, and the
// sleds' periodic announcements of themselves.
var (
	Racks = BucketSpec{
		Name: wire.BucketRacks, Record: true, EventType: wire.EventRackChanged,
		Description: "how far each rack has joined; key: rack",
	}
	Networks = BucketSpec{
		Name: wire.BucketNetworks, Names: 2, Record: true,
		Description: "accepted network configs, never changed, may hold secrets; key: rack.generation",
	}
	Sleds = BucketSpec{Name: wire.BucketSleds, Names: 2, Description: "sleds that answer, gone after 30 s of silence; key: part.serial"}
)

// Buckets of the resolve function. Services holds each service's definition ("source") and last
// known backends. Backends holds the leases. Resolved holds each service's current list of backends
// ("answer"), which the resolver keeps refreshing.
var (
	Services = BucketSpec{
		Name: wire.BucketServices, Record: true, EventType: wire.EventResolved,
		Description: "source and last answer of each service; key: service",
	}
	Backends = BucketSpec{
		Name: wire.BucketBackends, Names: 2, Leases: true,
		Description: "leases of the backends that registered; key: service.backend",
	}
	Resolved = BucketSpec{
		Name: wire.BucketResolved, Leases: true,
		Description: "answer of each service while a replica resolves it; key: service",
	}
)

// Rollouts is the bucket that holds the progress of each rollout.
var Rollouts = BucketSpec{Name: wire.BucketRollouts, Record: true, Description: "how far each rollout has come; key: rollout"}

// Buckets of apps, and of the files and secrets that configs refer to.
var (
	Apps    = BucketSpec{Name: wire.BucketApps, Record: true, Description: "selector and versions of each app; key: app"}
	Files   = BucketSpec{Name: wire.BucketFiles, Description: "files for agents, in chunks; key: SHA-256"}
	Secrets = BucketSpec{Name: wire.BucketSecrets, Record: true, Description: "secrets for agents; key: secret"}
)

// Functions is the bucket of the registry. Running custom functions keep rewriting their keys.
var Functions = BucketSpec{Name: wire.BucketFunctions, Leases: true, Description: "latest reports of each custom function; key: function"}

// Deployments is the registry's bucket of hosted functions. Only muster server and muster up have it.
var Deployments = BucketSpec{Name: wire.BucketDeployments, Record: true, Description: "versions and grants of each hosted function; key: function"}

// eventful lists the buckets that the events stream sources.
var eventful = []BucketSpec{Wanted, Racks, Services}

// Records returns the wildcard subject that matches the bucket's regular keys, whether or not
// b.Record is set. It excludes idempotency records, whose keys have more tokens.
func (b BucketSpec) Records() string { return wire.RecordSubjects(b.Name, max(b.Names, 1)) }
