package spec

import "muster/wire"

// BucketSpec is what a bucket is made with.
type BucketSpec struct {
	Name        string
	Description string
	Names       int    // how many names a key is made of, with dots between them; 0 means 1
	Record      bool   // of record: every revision counts. Read from the leader, written in atomic batches
	Leases      bool   // keys expire and are gone when nobody renews them. Read and written likewise
	EventType   string // CloudEvents type of a revision of a bucket of record
}

// Wanted, Reported and Labels are declare's buckets.
var (
	Wanted = BucketSpec{
		Name: wire.BucketWanted, Record: true, EventType: wire.EventHiveDeclared,
		Description: "what each hive should run; key: hive",
	}
	Reported = BucketSpec{Name: wire.BucketReported, Description: "what each hive runs; key: hive"}
	Labels   = BucketSpec{Name: wire.BucketLabels, Record: true, Description: "labels by which hives are selected; key: hive"}
)

// Racks, Networks and Sleds are join's buckets.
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

// Services, Backends and Resolved are resolve's buckets.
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

// Rollouts is rollout's bucket.
var Rollouts = BucketSpec{Name: wire.BucketRollouts, Record: true, Description: "how far each rollout has come; key: rollout"}

// Eventful are the buckets whose revisions are events.
var eventful = []BucketSpec{Wanted, Racks, Services}

// Records are the subjects of the keys that callers name.
func (b BucketSpec) Records() string { return wire.RecordSubjects(b.Name, max(b.Names, 1)) }
