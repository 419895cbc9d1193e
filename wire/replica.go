package wire

// ReplicaHealth returns the subject on which one replica (a `muster serve` process) replies with
// its readiness and its view of the NATS cluster. `muster status` sends these requests. It finds
// the replica's id in the metadata of the replica's NATS micro services.
func ReplicaHealth(id string) string { return Subject("_replica", "health", id) }
