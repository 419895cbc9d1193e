// Package source turns a message on an application's subject into a request for a function's op. The
// host and package fntest share it. Start with [Key] and [Decode].
package source

import (
	"strings"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/nats-io/nats.go"

	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// Key returns the tokens of subject that the wildcards of pattern match, joined by dots. It returns the
// whole subject for a pattern without wildcards. ok is false if the pattern does not match.
func Key(pattern, subject string) (key string, ok bool) {
	wanted, tokens := strings.Split(pattern, "."), strings.Split(subject, ".")
	var matched []string
	for i, want := range wanted {
		switch {
		case i == len(tokens):
			return "", false
		case want == ">":
			return strings.Join(append(matched, tokens[i:]...), "."), true
		case want == "*":
			matched = append(matched, tokens[i])
		case want != tokens[i]:
			return "", false
		}
	}
	if len(tokens) > len(wanted) {
		return "", false
	} else if matched == nil {
		return subject, true
	}
	return strings.Join(matched, "."), true
}

// CheckKey returns an error unless a result of [Key] can be the key of a record.
func CheckKey(key string) error {
	// JetStream's API replaces the bytes of a subject that are not UTF-8, so distinct keys would merge.
	if wire.CheckKey("key", key) != nil || strings.ContainsRune(key, utf8.RuneError) {
		return wire.Invalid("subject", "the key %.80q from the subject is not valid: it must be 1 to %d bytes of text without control characters", key, wire.KeyMax)
	}
	return nil
}

// Request is all that a publisher's message passes on to the op. Other headers are dropped, so that
// neither JetStream nor Muster acts on them.
type Request struct {
	// ID is the same for a publisher's repeats on one subject. It is "" if the message has no id.
	ID          string
	Body        []byte
	ContentType string // the datacontenttype of a CloudEvent
	Trace       string // a valid W3C traceparent, or ""
}

// Decode returns the request in a message, which holds plain JSON or a CloudEvent in either mode. The
// op checks the body.
func Decode(subject string, header nats.Header, data []byte) (Request, error) {
	r := Request{Body: data}
	isEvent := false
	for name, values := range header {
		switch name = strings.ToLower(name); {
		case len(values) == 0:
		case name == wire.HeaderTraceparent:
			r.Trace = spec.TraceOf(values)
		case name == wire.HeaderCESpecVersion:
			isEvent = true
		case strings.EqualFold(name, wire.HeaderContentType):
			isEvent = isEvent || strings.Contains(strings.ToLower(values[0]), wire.ContentTypeEvents)
		}
	}
	if !isEvent && !hasSpecVersion(data) {
		if id := header.Get(nats.MsgIdHdr); id != "" {
			r.ID = wire.TriggerID(subject, id)
		}
		return r, nil
	}
	e, err := trigger.DecodeEvent(header, data)
	if err != nil {
		return r, err
	}
	r.ID, r.Body, r.ContentType = wire.TriggerID(subject+" "+e.Source(), e.ID()), e.Data(), e.DataContentType()
	if trace, ok := e.Extensions()[wire.HeaderTraceparent].(string); ok && spec.TraceOf([]string{trace}) != "" {
		r.Trace = trace
	}
	return r, nil
}

// hasSpecVersion reports whether data looks like a structured CloudEvent. NATS clients often send one
// without a content type.
func hasSpecVersion(data []byte) bool {
	var fields struct {
		SpecVersion jsontext.Value `json:"specversion"`
	}
	return json.Unmarshal(data, &fields) == nil && fields.SpecVersion != nil
}
