// Package wire defines Muster's protocol: subjects, bucket and stream names, headers, error codes,
// and the JSON bodies of requests, replies and stored values. It imports only the standard library,
// and its functions only parse, validate and format. To send requests from Go, use package
// muster/client, which takes and returns these types.
//
// # Requests
//
// Muster is a fleet control plane on NATS. It consists of four functions, each of which is a NATS
// micro service with a set of ops (operations). A replica is a `muster serve` process, which runs
// the functions. To call an op, send a JSON request to the subject muster.<function>.<op>, followed
// by the names that the op acts on; see [Subject]. These comments refer to an op as
// "<function>.<op>". For example, this is a call of declare.set:
//
//	nats req muster.declare.set.h1.web '{"state":"up"}'
//
// A failed request is answered with an [ErrorBody]. Branch on its [Code], never on its message. To
// make retries safe, send a [HeaderRequestID]. A trigger is an asynchronous request: a CloudEvent
// that is published to a [TriggerSubject] and gets no reply.
//
// # Functions
//
// Function declare stores the desired state of hosts. A hive is a managed host, an agent is a
// workload on a hive, and a hive's declaration is the desired state of its agents. Start with [Set],
// [Declaration] and [HiveStatus].
//
// Function rollout applies one change to many hives, a few at a time. Start with [RolloutStart] and
// [RolloutStatus].
//
// Function resolve provides service discovery: it maps the name of a user's service to its backends
// (network addresses). Start with [Source], [Register] and [Answer].
//
// Function join adds racks to the cluster. A rack is a group of servers called sleds. The sleds
// form a trust quorum, in which each holds one share of the rack's secret. An epoch numbers one set
// of members and their shares: sleds prepare an epoch by storing their shares, and then commit it.
// A generation numbers the rack's network configs. Start with [JoinRequest] and [RackStatus].
//
// # Storage
//
// All state is in JetStream key-value buckets, such as [BucketWanted]. A record is one key of a
// bucket, and a revision is one stored value of that key. Revision numbers increase but are not
// consecutive, because all keys of a bucket share one counter. Each revision of a declaration, rack
// or service is also published as a CloudEvent in the stream [StreamEvents].
//
// The repository's docs/contract.md specifies each op in full.
package wire
