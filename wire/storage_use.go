package wire

// StorageUse is an estimate of what one kind of data takes of a custom function's bucket.
type StorageUse struct {
	Kind  string `json:"kind"` // such as [StoredRecords]
	Bytes int64  `json:"bytes"`
}

// Kinds of [StorageUse].
const (
	StoredRecords      = "records"
	StoredOldRevisions = "old_revisions"
	StoredWaitingWork  = "waiting_work"
	StoredTimers       = "timers"
	StoredIdempotency  = "idempotency_records"
	StoredOther        = "other"
)
