// Package holder elects the preferred writer among the replicas of a function. This package calls
// it the holder. Start with [Replica].
//
// Replicas that write the same records conflict with each other and have to reread and retry, so two such
// replicas together achieve half the throughput of a single one. NATS delivers each request to a random
// subscription in the queue group, not to a random client. The holder exploits this by subscribing to
// each mutating op hundreds of times, while the other replicas subscribe once. As a result, the holder's
// cached records stay current and it can combine many changes in one write.
//
// Correctness does not depend on the election, because every write is conditional on the record's
// revision. Having two holders, or none, only reduces throughput. The election can therefore rely
// on heartbeats that may be lost.
package holder
