package wire

// Restored is the field "restored" of a stored declaration, which replies omit. `muster server
// --restore` adds it to every declaration. A backup may be older than what a hive runs, so a hive
// that sees a new ID holds each agent whose restored entry differs: it keeps the previous entry, until
// the restored one is corrected or declare.accept sets Accepted.
type Restored struct {
	ID       string `json:"id"`       // identifies the restore
	Revision uint64 `json:"revision"` // the declaration's last revision in the backup
	Accepted bool   `json:"accepted,omitzero"`
}
