package wire

// ReplicaHealth returns the subject on which the replica with the given id replies with its
// readiness and its view of the NATS cluster. `muster status` sends these requests, after reading
// each id from the metadata of the replica's NATS micro services.
func ReplicaHealth(id string) string { return Subject("_replica", "health", id) }
