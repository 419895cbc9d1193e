package wire

// This file keeps the names that programs written against a release use.

// Deprecated: Use [HeartbeatSubject].
func Signs(function string) string { return HeartbeatSubject(function) }

// Deprecated: Use [IsHeartbeatSubject].
func IsSigns(subject string) bool { return IsHeartbeatSubject(subject) }

// Deprecated: Use [IdempotencyKey].
func MemoKey(op string, ids []string, requestID string) string {
	return IdempotencyKey(op, ids, requestID)
}

// Deprecated: Use [IdempotencySubjects].
func MemoSubjects(bucket string) string { return IdempotencySubjects(bucket) }

// Deprecated: Use [TriggerIdempotencyKey].
func TriggerMemoKey(op string, ids []string, triggerID string) string {
	return TriggerIdempotencyKey(op, ids, triggerID)
}

// Deprecated: Use [MarkerOf].
func Marked(header map[string][]string) (marker, purge bool) { return MarkerOf(header) }
