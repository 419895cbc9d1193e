package trigger

import "github.com/nats-io/nats.go"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Triggers.Poll].
func (t *Triggers) Look() { t.Poll() }

// Deprecated: Use [Triggers.SetPaused].
func (t *Triggers) Rest(paused bool) { t.SetPaused(paused) }

// Deprecated: Use [FromDeadLetter].
func Revived(subject string, header nats.Header, data []byte) *nats.Msg {
	return FromDeadLetter(subject, header, data)
}
