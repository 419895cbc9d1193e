// Package trigger processes triggers, which are stored as CloudEvents in a JetStream work queue.
// Start with [Triggers], which converts each trigger to a request and acks or requeues it according
// to the outcome. A trigger that fails permanently is moved to the dead-letter stream, MUSTER_DEAD,
// from which [DeadLetters] replays it.
// [EncodeEvent] and [DecodeEvent] implement the NATS binding of CloudEvents.
package trigger
