package host

import (
	"slices"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/wire"
)

// This file defines the entries of the outbox, which outbox_relay.go publishes.

const outboxPrefix = custom.OutboxPrefix

// isMalformed reports whether a stored message lacks a valid subject.
func isMalformed(m *core.Message) bool {
	return m == nil || !wire.ValidName(m.Queue) || !wire.ValidName(m.Op) || slices.ContainsFunc(m.Keys, func(token string) bool { return !isToken(token) })
}

func isToken(s string) bool {
	_, ok := wire.UnescapeKey(s)
	return ok
}
