package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"
	"strings"
)

// This file defines the streams, subjects and ids of triggers and dead letters. A trigger is a
// CloudEvent whose data is the request body. Its subject names a function, an op, and the ids that
// the op acts on.

// The streams of triggers and of dead letters.
const (
	StreamTriggers = "MUSTER_TRIGGERS" // pending triggers: muster.trigger.<function>.<op>[.<id>…]
	StreamDead     = "MUSTER_DEAD"     // dead letters: muster.dead.<function>.<op>[.<id>…]
)

// AllTriggers returns the wildcard subject that matches all of [StreamTriggers].
func AllTriggers() string { return FunctionSubjects(triggerToken) }

// DeadSubjects returns the wildcard subject that matches all of [StreamDead].
func DeadSubjects() string { return FunctionSubjects(deadToken) }

// TriggerSubject returns the subject on which to publish a trigger:
// muster.trigger.<function>.<op>[.<id>…].
func TriggerSubject(function, op string, ids ...string) string {
	return Subject(triggerToken, function, append([]string{op}, ids...)...)
}

// TriggerSubjects returns the wildcard subject that matches all triggers for an op that takes the
// given number of ids.
func TriggerSubjects(function, op string, ids int) string {
	return TriggerSubject(function, op) + strings.Repeat(".*", ids)
}

// TriggersOf returns the wildcard subject that matches all triggers for a function.
func TriggersOf(function string) string { return Subject(triggerToken, function, ">") }

// DurableTriggers returns the name of the durable consumer that delivers a function's triggers.
func DurableTriggers(function string) string { return namePrefix + function }

// TriggerRequest converts the subject of a trigger for function into the subject of the equivalent
// request. It also returns the name of the op.
func TriggerRequest(function, subject string) (request, op string) {
	rest := strings.TrimPrefix(subject, Subject(triggerToken, function, ""))
	op, _, _ = strings.Cut(rest, ".")
	return Subject(function, rest), op
}

// Triggerable returns the built-in functions that accept triggers, whether or not they are running.
// Muster dead-letters triggers for any other function, unless it is a registered custom function. A
// process of an older release knows neither custom functions nor those that were added later.
func Triggerable() []string { return []string{Declare, Join, Resolve, Rollout, App, Registry} }

// IsStray reports whether no built-in function consumes a trigger with the given subject: the subject
// has no op, or its function is not in [Triggerable].
func IsStray(trigger string) bool {
	function, op, _ := strings.Cut(strings.TrimPrefix(trigger, Subject(triggerToken, "")), ".")
	return op == "" || !slices.Contains(Triggerable(), function)
}

// DeadSubject converts the subject of a trigger into the subject of its dead letter.
func DeadSubject(trigger string) string {
	return root + "." + deadToken + strings.TrimPrefix(trigger, root+"."+triggerToken)
}

// LiveSubject reverses [DeadSubject]. It returns the subject on which to replay a dead letter.
func LiveSubject(dead string) string {
	return root + "." + triggerToken + strings.TrimPrefix(dead, root+"."+deadToken)
}

// TriggerID derives a trigger's idempotency key from the CloudEvents attributes source and id. The
// result satisfies [ValidRequestID].
func TriggerID(source, id string) string {
	sum := sha256.Sum256([]byte(source + "\x00" + id))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// TriggerIdempotencyKey returns the bucket key of the idempotency record that stores a trigger's
// outcome. It cannot collide with the [IdempotencyKey] of an ordinary request, because request ids
// contain no "=".
func TriggerIdempotencyKey(op string, ids []string, triggerID string) string {
	return IdempotencyKey(op, ids, "="+triggerID)
}
