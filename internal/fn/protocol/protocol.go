// Package protocol defines the lines of JSON that a replica exchanges with a guest, which is a program that
// supplies a function's handlers. The replica writes a [Request], and the guest answers with one [Reply].
// docs/guests.md is the specification.
package protocol

import (
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// MaxLine limits a reply in bytes. It has room for the largest record, reply and actions.
const MaxLine = 1 << 20

// Guest answers a request. Its error is a [*wire.Error], and means that there is no reply.
type Guest func(Request) (Reply, error)

// Types of requests.
const (
	TypeDescribe = "describe"
	TypeOp       = "op"
	TypeEvent    = "event"
	TypeUpgrade  = "upgrade"
)

// Request is one line of a guest's input.
type Request struct {
	Seq  uint64 `json:"seq"`
	Type string `json:"type"`

	Op     string    `json:"op,omitzero"`
	Kind   string    `json:"kind,omitzero"` // of an event
	Key    string    `json:"key,omitzero"`
	ID     string    `json:"id,omitzero"`
	Time   time.Time `json:"time,omitzero"`
	Caller string    `json:"caller,omitzero"`

	Record  jsontext.Value `json:"record,omitzero"`
	Version int            `json:"version,omitzero"` // of a record to upgrade
	Body    jsontext.Value `json:"body,omitzero"`
	Before  jsontext.Value `json:"before,omitzero"`
	After   jsontext.Value `json:"after,omitzero"`
}

// Subject names the code that r runs, as the subject of a sentence.
func (r Request) Subject() string {
	switch r.Type {
	case TypeOp:
		return "the handler of " + r.Op
	case TypeEvent:
		return "the reaction to " + r.Kind
	case TypeUpgrade:
		return "the upgrade"
	}
	return "the function"
}

// Reply is one line of a guest's output.
type Reply struct {
	// Seq repeats that of the request. Without it, one extra line would give each key its predecessor's record.
	Seq uint64 `json:"seq"`

	Function jsontext.Value `json:"function,omitzero"` // a [Description]
	Record   jsontext.Value `json:"record,omitzero"`   // omitted to leave it unchanged
	Reply    jsontext.Value `json:"reply,omitzero"`
	Actions  []Action       `json:"actions,omitempty"`
	Error    *Error         `json:"error,omitzero"`
	// Fatal is the last line of a guest that cannot go on. It needs no Seq.
	Fatal *Error `json:"fatal,omitzero"`
}

// Error is the failure of a handler.
type Error struct {
	Code    wire.Code `json:"code,omitzero"` // the default is Internal
	Message string    `json:"message"`
	Field   string    `json:"field,omitzero"`
	At      string    `json:"at,omitzero"` // FILE:LINE
}

// Kinds of actions.
const (
	DoSend        = "send"
	DoSendOrdered = "send_ordered" // not a field of a send, which released nodes would ignore
	DoTimer       = "timer"
	DoCancel      = "cancel"
	DoFetch       = "fetch"
	DoDelete      = "delete"
)

// Action is one thing that a handler asks for.
type Action struct {
	Do      string         `json:"do"`
	Op      string         `json:"op,omitzero"`
	Keys    []string       `json:"keys,omitempty"`
	Name    string         `json:"name,omitzero"` // of a timer
	DelayMS float64        `json:"delay_ms,omitzero"`
	Body    jsontext.Value `json:"body,omitzero"` // for a fetch, a [wire.Fetch]
	Result  string         `json:"result,omitzero"`
	Failure string         `json:"failure,omitzero"`
	At      string         `json:"at,omitzero"` // FILE:LINE
}

// Kinds of ops besides the default, which changes a record.
const (
	KindRead    = "read"
	KindPrivate = "private"
)

// Description is a function's definition, without its code.
type Description struct {
	Name    string            `json:"name"`
	Key     string            `json:"key,omitzero"`
	Ops     map[string]Op     `json:"ops"`
	Record  jsontext.Value    `json:"record,omitzero"` // a JSON Schema
	Version int               `json:"version,omitzero"`
	Errors  map[wire.Code]int `json:"errors,omitempty"` // the status of each code

	On        []string          `json:"on,omitempty"` // kinds of events
	Schedules []Schedule        `json:"schedules,omitempty"`
	Subjects  map[string]string `json:"subjects,omitempty"` // the op for each pattern
	Webhooks  map[string]string `json:"webhooks,omitempty"` // the secret for each op
	ExpireMS  float64           `json:"expire_ms,omitzero"`

	Sends   []string `json:"sends,omitempty"`
	Origins []string `json:"origins,omitempty"`
	Secrets []string `json:"secrets,omitempty"`

	// EnforcesSchemas means that the guest checks its values itself, by rules that its schemas only approximate.
	EnforcesSchemas bool `json:"enforces_schemas,omitzero"`
}

// Op describes an op. Without a schema, a request or reply may be any object.
type Op struct {
	Kind    string         `json:"kind,omitzero"`
	Help    string         `json:"help,omitzero"`
	Request jsontext.Value `json:"request,omitzero"`
	Reply   jsontext.Value `json:"reply,omitzero"`
}

// Schedule requests an op on one record at recurring times.
type Schedule struct {
	When string `json:"when"`
	Op   string `json:"op"`
	Key  string `json:"key"`
}
