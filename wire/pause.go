package wire

// PauseChanged is the reply to registry.pause and registry.resume.
type PauseChanged struct {
	Function string `json:"function"`
	Changed  bool   `json:"changed"`
	Paused   bool   `json:"paused"`
}

// Dropped is the reply to registry.drop. It counts what this request has deleted.
type Dropped struct {
	Function string `json:"function"`
	Changed  bool   `json:"changed"`
	// Unfinished means that work is left, or may still be under way. Repeat the request after two seconds.
	Unfinished bool `json:"unfinished,omitzero"`

	// Pending counts the sends, fetches, effects and results in the bucket. A count of thousands is approximate.
	Pending  uint64 `json:"pending"`
	Triggers uint64 `json:"triggers"`
	Jobs     uint64 `json:"jobs"`
	Messages uint64 `json:"messages"`
	Outbox   uint64 `json:"outbox"`
	Timers   uint64 `json:"timers"`
}
