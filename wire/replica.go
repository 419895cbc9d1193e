package wire

// ReplicaHealth is the subject on which one replica reports its readiness and the state of NATS to
// `muster status`. The replica's id is in the metadata of its micro services.
func ReplicaHealth(id string) string { return Subject("_replica", "health", id) }
