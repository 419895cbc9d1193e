package queue

import (
	"context"
	"time"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Durable.Poll].
func (q *Durable) Look() { q.Poll() }

// Deprecated: Use [Durable.SetPaused].
func (q *Durable) Rest(paused bool) { q.SetPaused(paused) }

// Deprecated: Use [Durable.Run].
func (q *Durable) Tend(ctx context.Context) { q.Run(ctx) }

// Deprecated: Use [HeartbeatInterval].
const SignOf = HeartbeatInterval

// Deprecated: Use [Message.Heartbeat].
func (m *Message) Alive() bool { return m.Heartbeat() }

// Deprecated: Use [Message.Ack].
func (m *Message) Done() { m.Ack() }

// Deprecated: Use [Message.Term].
func (m *Message) Drop() { m.Term() }

// Deprecated: Use [Message.Nak].
func (m *Message) Again(after time.Duration) { m.Nak(after) }

// Deprecated: Use [Message.Owned].
func (m *Message) Held() bool { return m.Owned() }
