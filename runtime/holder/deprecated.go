package holder

import "time"

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Heartbeat].
type Sign = Heartbeat

// Deprecated: Use [Replica.Receive].
func (r Replica) Hear(s Heartbeat, now time.Duration) Replica { return r.Receive(s, now) }

// Deprecated: Use [Replica.Reconnected].
func (r Replica) Linked(now time.Duration) Replica { return r.Reconnected(now) }

// Deprecated: Use [Replica.Tick].
func (r Replica) Look(now time.Duration) (Replica, Actions) { return r.Tick(now) }

// Deprecated: Use [Replica.FinalHeartbeat].
func (r Replica) Bye() Heartbeat { return r.FinalHeartbeat() }

// Deprecated: Use [Actions].
type Do = Actions
