// Package letter turns a function's stored messages into triggers and dead letters. Its replicas and the
// registry must make the same ones, so that their ids identify a repeat. Start with [Sender].
package letter

import (
	"encoding/base64"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/fn/core"
	"muster/runtime/store"
	"muster/runtime/trigger"
	"muster/wire"
)

// Jobs that replay a dead letter.
const (
	JobResend     = "failed_send"      // the body is a core.Message, which is sent again
	JobUnreadable = "unreadable_entry" // a replay sends the entry's messages if the build can decode them
)

// Sender makes the messages of one function.
type Sender struct {
	Function   string
	Now        func() time.Time
	MaxPayload func() int64
}

// Event returns m as a CloudEvent.
func (s Sender) Event(m core.Message) *nats.Msg {
	header := nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEID: {m.ID}, wire.HeaderCESource: {custom.Source(s.Function)},
		wire.HeaderCEType: {wire.Subject(m.Queue, m.Op)}, wire.HeaderCETime: {m.Created.Format(time.RFC3339Nano)},
		wire.HeaderExpires: {m.Created.Add(store.TriggerWindow).Format(time.RFC3339)}, wire.HeaderHops: {strconv.Itoa(m.Hops)},
	}
	if m.Trace != "" {
		header.Set(wire.HeaderTraceparent, m.Trace)
	}
	if m.Queue == custom.Jobs(s.Function) { // only replicas of version 3 use this header
		header.Set(wire.HeaderTimeout, core.EffectTimeout.String())
	}

	msg := &nats.Msg{Subject: wire.TriggerSubject(m.Queue, m.Op, m.Keys...), Header: header, Data: m.Body}
	if m.Failure != nil {
		msg = trigger.DeadLetter(msg, wire.Errorf(m.Failure.Code, "%s", m.Failure.Message), 0, m.Created, s.MaxPayload())
	}
	msg.Header.Set(nats.MsgIdHdr, s.Function+"."+m.ID)
	return msg
}

// IsOwn reports whether m is for the function's own ops or jobs.
func (s Sender) IsOwn(m core.Message) bool {
	return m.Queue == s.Function || m.Queue == custom.Jobs(s.Function)
}

// Dead returns m as a dead letter, whose replay has the same id.
func (s Sender) Dead(m core.Message, e *wire.Error) core.Message {
	if !s.IsOwn(m) {
		return s.FailedSend(m, e)
	}
	m.Failure = &core.Failure{Code: e.Code, Message: strings.ToValidUTF8(e.Message, "\uFFFD")}
	return m
}

// DeadJob returns a dead letter whose replay runs a job.
func (s Sender) DeadJob(job, id, key string, body jsontext.Value, e *wire.Error) core.Message {
	return core.Message{
		ID: id, Queue: custom.Jobs(s.Function), Op: job, Keys: custom.JobKeys(wire.EscapeKey(key)), Body: body, Created: s.Now(),
		Failure: &core.Failure{Code: e.Code, Message: e.Message},
	}
}

// FailedSend returns the dead letter for a send that cannot be published. It is not under the
// target's subject, or a replay by an operator would bypass the function's permissions.
func (s Sender) FailedSend(m core.Message, e *wire.Error) core.Message {
	body, err := json.Marshal(m)
	if err != nil { // a build of version 3 has stored a body that is nested almost too deeply
		body, e = m.Body, wire.Errorf(e.Code, "%s; the send cannot be replayed", e.Message)
	}

	// The id differs for each failure, so that a replay that fails is not dropped as a duplicate.
	return s.DeadJob(JobResend, m.ID+"-"+strconv.FormatInt(m.Created.UnixNano(), 36), m.Queue, body, e)
}

// Unreadable returns the dead letter that preserves a key of the bucket which cannot be decoded.
func (s Sender) Unreadable(entry wire.Revision) core.Message {
	body := []byte(`{"value":"` + base64.StdEncoding.EncodeToString(entry.Value) + `"}`)
	e := wire.Errorf(wire.CorruptRecord, "key %s of bucket %s cannot be decoded, and was moved here", entry.Key, custom.Bucket(s.Function))
	revision := strconv.FormatUint(entry.Revision, 10)
	return s.DeadJob(JobUnreadable, strconv.FormatInt(entry.Time.UnixNano(), 36)+"-"+revision, revision, body, e)
}
