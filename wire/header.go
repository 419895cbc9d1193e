package wire

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Headers that a caller may send.
const (
	HeaderRequestID   = "Muster-Request-Id"  // makes the request exactly-once for MemoTTL
	HeaderTimeout     = "Muster-Timeout"     // Go duration, default 4s, at most 60s
	HeaderAPIVersion  = "Muster-Api-Version" // "1" or "2", default 2
	HeaderTraceparent = "traceparent"
	HeaderCommitments = "Muster-Commitments" // of a sled's prepare: what its share is checked against, beside the digest
	HeaderEpoch       = "Muster-Epoch"       // of a sled's start and network: the epoch that it must have committed; of coordinator-status: that it coordinates
	HeaderRackID      = "Muster-Rack-Id"     // of a sled's network: the rack that it must belong to; of coordinator-status: the one that is meant
	HeaderAnswered    = "Muster-Answered"    // of coordinator-status: the time in the answer that was heard right before
	HeaderAsker       = "Muster-Asker"       // of a sled's identity: see [SledAsker]
)

// HeaderRequestInfo is where a server says who sent a request, to functions that have an account of their own. NATS knows it in this
// letter case alone, and replaces what a caller put there.
const HeaderRequestInfo = "Nats-Request-Info"

// RequestIDsMax is how many ids a revision names.
const RequestIDsMax = 32

// ByTrigger begins what stands for a user where a trigger asked; its source follows.
const ByTrigger = "trigger:"

// Headers of a failed reply, as NATS services spell them.
const (
	HeaderError     = "Nats-Service-Error"      // the message
	HeaderErrorCode = "Nats-Service-Error-Code" // the status, e.g. "404"
)

// Headers of a stored revision. A revision is an event in CloudEvents' binary mode as it lies in its bucket.
const (
	HeaderCESpecVersion     = "ce-specversion"
	HeaderCEPrefix          = "ce-"   // of all attributes, in any letter case
	HeaderCEID              = "ce-id" // one write, however often it was sent
	HeaderCESource          = "ce-source"
	HeaderCEType            = "ce-type"
	HeaderCESubject         = "ce-subject"
	HeaderCETime            = "ce-time"
	HeaderCEDataContentType = "ce-datacontenttype"
	HeaderCEPrevious        = "ce-previous"   // the revision this one follows
	HeaderCEChanges         = "ce-changes"    // how many requests this revision carries, when more than one
	HeaderCERequestID       = "ce-requestid"  // of the first of them
	HeaderCERequestIDs      = "ce-requestids" // of those among several that have one, with commas between them
	HeaderCEAuthID          = "ce-authid"     // who asked for them: a user's name or key, or ByTrigger and a source
	HeaderCECausationID     = "ce-causationid"
	HeaderCETraceparent     = "ce-traceparent"
	HeaderCEInstead         = "ce-instead" // a revision up to which this one stands for others, which made no event
)

// HeaderStreamSource is where a stream has a message from that it took from another: its name, the sequence there, and more.
const HeaderStreamSource = "Nats-Stream-Source"

// Headers of a dead trigger, beside those that it came with.
const (
	HeaderDeadCode       = "Muster-Error-Code" // a [Code]
	HeaderDeadError      = "Muster-Error"      // the message
	HeaderDeliveries     = "Muster-Deliveries" // how often it was tried
	HeaderStreamSequence = "Muster-Stream-Sequence"
)

// HeaderContentType tells, in any letter case, the form of a CloudEvent.
const HeaderContentType = "Content-Type"

// Content types of CloudEvents.
const (
	ContentTypeEvents     = "application/cloudevents" // what all others begin with
	ContentTypeEvent      = "application/cloudevents+json"
	ContentTypeEventBatch = "application/cloudevents-batch"
)

// Headers by which NATS marks a key of a bucket as removed.
const (
	HeaderKVOperation = "KV-Operation"       // DEL or PURGE
	HeaderMarker      = "Nats-Marker-Reason" // of a marker that the server set: the key has expired, or was purged
	HeaderHandedOver  = "Muster-Handed-Over" // beside it: by its holder, who has stopped
	HeaderRollup      = "Nats-Rollup"        // sub: what was there before goes too
	KVDelete          = "DEL"
	KVPurge           = "PURGE"
	RollupSubject     = "sub"
)

// In a consumer's heartbeat: the number of the last message it delivered, and how far it has looked through its stream.
const (
	HeaderLastConsumer = "Nats-Last-Consumer"
	HeaderLastStream   = "Nats-Last-Stream"
)

// ContentTypeJSON is the content type of every record.
const ContentTypeJSON = "application/json"

// EncodeHeader percent-encodes the value of a CloudEvents attribute for a header, as the bindings for NATS and HTTP have
// it: a space, a double quote, a percent sign and everything outside printable ASCII, as the bytes of UTF-8.
func EncodeHeader(s string) string {
	plain := true
	for i := range len(s) {
		if mustEncode(s[i]) {
			plain = false
			break
		}
	}
	if plain {
		return s
	}
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; mustEncode(c) {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

func mustEncode(c byte) bool { return c <= ' ' || c == '"' || c == '%' || c > '~' }

// UnquoteHeader is the value that stands in double quotes, its backslashes resolved, as older releases of the bindings wrote it. Any
// other value stays as it is. It comes before [DecodeHeader].
func UnquoteHeader(s string) string {
	if len(s) < 2 || s[0] != '"' {
		return s
	}
	b := make([]byte, 0, len(s))
	for i := 1; i < len(s); i++ {
		switch {
		case s[i] == '"' && i == len(s)-1:
			return string(b)
		case s[i] == '"':
			return s // the quotes are part of it
		case s[i] == '\\' && i+1 < len(s):
			i++
		}
		b = append(b, s[i])
	}
	return s
}

// ErrNotUTF8 says that the escapes of a header are whole, and what they stand for is no text.
var ErrNotUTF8 = errors.New("not UTF-8")

// DecodeHeader undoes [EncodeHeader]. It fails on a broken escape, and with [ErrNotUTF8].
func DecodeHeader(s string) (string, error) {
	if strings.IndexByte(s, '%') < 0 && utf8.ValidString(s) {
		return s, nil
	}
	b := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] != '%' {
			b = append(b, s[i])
			continue
		}
		if i+2 >= len(s) || unhex(s[i+1]) < 0 || unhex(s[i+2]) < 0 {
			return "", fmt.Errorf("a percent sign that is not followed by two hexadecimal digits")
		}
		b = append(b, byte(unhex(s[i+1])<<4|unhex(s[i+2])))
		i += 2
	}
	if !utf8.Valid(b) {
		return "", ErrNotUTF8
	}
	return string(b), nil
}

func unhex(c byte) int {
	switch {
	case c >= '0' && c <= '9':
		return int(c - '0')
	case c >= 'a' && c <= 'f':
		return int(c-'a') + 10
	case c >= 'A' && c <= 'F':
		return int(c-'A') + 10
	}
	return -1
}

// OneLine makes a message fit for a header.
func OneLine(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < ' ' || c == 0x7F {
			b[i] = ' '
		}
	}
	return string(b)
}
