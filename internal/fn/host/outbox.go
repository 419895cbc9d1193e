package host

import (
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// This file defines the entries of the outbox, which outbox_relay.go publishes.

const outboxPrefix = "_out."

// isMalformed reports whether a stored message lacks a valid subject.
func isMalformed(m *core.Message) bool {
	return m == nil || !wire.ValidName(m.Queue) || !wire.ValidName(m.Op) || slices.ContainsFunc(m.Keys, func(token string) bool { return !isToken(token) })
}

func isToken(s string) bool {
	_, ok := wire.UnescapeKey(s)
	return ok
}

// natsMessage returns m as a CloudEvent.
func (h *host) natsMessage(m core.Message) *nats.Msg {
	header := nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEID: {m.ID}, wire.HeaderCESource: {custom.Source(h.def.Name)},
		wire.HeaderCEType: {wire.Subject(m.Queue, m.Op)}, wire.HeaderCETime: {m.Created.Format(time.RFC3339Nano)},
		wire.HeaderExpires: {m.Created.Add(store.TriggerWindow).Format(time.RFC3339)}, wire.HeaderHops: {strconv.Itoa(m.Hops)},
	}
	if m.Trace != "" {
		header.Set(wire.HeaderTraceparent, m.Trace)
	}
	if m.Queue == custom.Jobs(h.def.Name) { // only replicas of version 3 use this header
		header.Set(wire.HeaderTimeout, core.EffectTimeout.String())
	}
	msg := &nats.Msg{Subject: wire.TriggerSubject(m.Queue, m.Op, m.Keys...), Header: header, Data: m.Body}
	if m.Failure != nil {
		msg = trigger.DeadLetter(msg, wire.Errorf(m.Failure.Code, "%s", m.Failure.Message), 0, m.Created, h.bus.Conn().MaxPayload())
	}
	msg.Header.Set(nats.MsgIdHdr, h.def.Name+"."+m.ID)
	return msg
}
