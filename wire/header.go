package wire

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// This file defines the NATS headers that Muster reads and writes, and the encoding of their
// values.

// Optional headers of a request to any of Muster's functions. Their names are case-insensitive.
const (
	// HeaderRequestID carries an idempotency key; see [ValidRequestID]. For 10 minutes, a repeat of
	// a successful write request, with the same subject and id, gets the original reply and is not
	// applied again.
	HeaderRequestID = "Muster-Request-Id"
	// HeaderTimeout is how long the caller waits for the reply, as a Go duration. The default is 4s
	// and the maximum 60s.
	HeaderTimeout = "Muster-Timeout"
	// HeaderRange asks file.fetch for only the bytes "FIRST-LAST" of a chunk, counted from 0. Older
	// replicas ignore it, and send the whole chunk.
	HeaderRange = "Muster-Range"
	// HeaderAPIVersion selects the API version: "1" or "2". The default is 2.
	HeaderAPIVersion = "Muster-Api-Version"
	// HeaderTraceparent carries a W3C Trace Context.
	HeaderTraceparent = "traceparent"
)

// Optional headers of a request to a sled. The constants named Sled… are the ops that a sled serves.
const (
	// HeaderCommitments, on [SledPrepare], carries cryptographic commitments to the secret. The
	// sled verifies its share against them, in addition to checking the share's digest.
	HeaderCommitments = "Muster-Commitments"
	// HeaderEpoch carries an epoch. On [SledStart] and [SledNetwork], the sled must have committed
	// this epoch. On [SledCoordinatorStatus], the sled must be the epoch's coordinator. On
	// [SledReset], the sled must have no later epoch. On [SledShare], the header is no
	// precondition, but states the epoch that the requester has committed.
	HeaderEpoch = "Muster-Epoch"
	// HeaderLastCommitted, on [SledCommit], carries the epoch that the sled has last committed, or 0.
	// If that is correct, the sled commits the requested epoch even if it has a higher one, and
	// treats every higher one as only prepared.
	HeaderLastCommitted = "Muster-Last-Committed"
	// HeaderRackID is a precondition on the sled's rack. On [SledNetwork], the sled must belong to
	// this rack. On [SledCoordinatorStatus], the sled must be the rack's coordinator.
	HeaderRackID = "Muster-Rack-Id"
	// HeaderAnswered, on [SledCoordinatorStatus], repeats the timestamp "answered_ms" from an
	// earlier reply of the sled. If that timestamp is recent, the request cannot be an old, delayed
	// message.
	HeaderAnswered = "Muster-Answered"
	// HeaderAsker, on [SledIdentity], identifies the caller and makes the sled include its clock in
	// the reply; see [SledAsker].
	HeaderAsker = "Muster-Asker"
)

// HeaderRequestInfo identifies the NATS user that sent a request. The NATS server sets it when the
// request crosses into another account, and overwrites any value from the caller. The server does
// so only for exactly this letter case, so no other spelling can be trusted.
const HeaderRequestInfo = "Nats-Request-Info"

// RequestIDsMax is the maximum number of request ids in [HeaderCERequestIDs].
const RequestIDsMax = 32

// ByTrigger marks the author of a change that was requested by a trigger. The author is recorded as
// ByTrigger followed by the event's source; see [HeaderCEAuthID].
const ByTrigger = "trigger:"

// Headers of an error reply, following the convention of NATS micro services.
const (
	HeaderError     = "Nats-Service-Error"      // the error message
	HeaderErrorCode = "Nats-Service-Error-Code" // the HTTP-like status, such as "404"
)

// Headers of a revision. They make the stored message a CloudEvent in binary mode, which JetStream
// copies from some buckets to the events stream ([StreamEvents]). Muster may combine several
// concurrent requests into one revision.
const (
	HeaderCESpecVersion     = "ce-specversion"
	HeaderCEPrefix          = "ce-"        // prefix of every attribute, in any letter case
	HeaderCEID              = "ce-id"      // unique per write; unchanged if the write is resent
	HeaderCESource          = "ce-source"  // see [EventSource]
	HeaderCEType            = "ce-type"    // for example [EventHiveDeclared]
	HeaderCESubject         = "ce-subject" // the key
	HeaderCETime            = "ce-time"
	HeaderCEDataContentType = "ce-datacontenttype"
	HeaderCEPrevious        = "ce-previous"   // the key's previous revision, or 0 for a new key
	HeaderCEChanges         = "ce-changes"    // number of combined requests, if more than one
	HeaderCERequestID       = "ce-requestid"  // request id of the request, or of the first of the combined requests
	HeaderCERequestIDs      = "ce-requestids" // request ids of combined requests, comma-separated
	// HeaderCEAuthID is the author of the change: a NATS user's name or public key, [ByTrigger]
	// followed by a source, or [ByRollout] followed by the name of a rollout.
	HeaderCEAuthID = "ce-authid"
	// HeaderCECausationID is the CloudEvents id of the trigger that caused the change, or
	// [ByRollout] followed by a name.
	HeaderCECausationID = "ce-causationid"
	// HeaderCEHops is the [HeaderHops] of the trigger that caused the change.
	HeaderCEHops = "ce-hops"
	// HeaderCETraceparent is the W3C Trace Context of the request.
	HeaderCETraceparent = "ce-traceparent"
	// HeaderCEInstead marks a substitute event, which Muster writes when earlier revisions of the
	// key never reached the events stream. The value is the last of those revisions.
	HeaderCEInstead = "ce-instead"
)

// HeaderStreamSource is set by JetStream on a message that a stream copied from a source stream.
// The value begins with the source's name and the message's sequence number there.
const HeaderStreamSource = "Nats-Stream-Source"

// Headers that Muster adds to a trigger when it moves the trigger to the dead-letter stream.
const (
	HeaderDeadCode       = "Muster-Error-Code"      // the [Code] of the error
	HeaderDeadError      = "Muster-Error"           // the error message
	HeaderDeliveries     = "Muster-Deliveries"      // number of delivery attempts
	HeaderStreamSequence = "Muster-Stream-Sequence" // the trigger's sequence in [StreamTriggers]
)

// Optional headers of a trigger. The sends, timers and effects of custom functions set them.
const (
	// HeaderExpires is a time in RFC 3339 format, at most 24 hours ahead. Muster retries the trigger
	// until then, however often it fails, and never applies it later. On a request, the header makes
	// Muster remember the request's id for as long as that of a trigger.
	HeaderExpires = "Muster-Expires"
	// HeaderHops counts the sends that led to the trigger, including the trigger itself.
	HeaderHops = "Muster-Hops"
)

// HeaderFunction names the custom function for which the registry sends a request. It is recorded as
// the author of the change, like the source of a trigger.
const HeaderFunction = "Muster-Function"

// HopsMax is the highest value of [HeaderHops] with which a trigger is applied.
const HopsMax = 16

// HeaderContentType shows whether a CloudEvent is in structured, batch or binary mode. The name is
// case-insensitive.
const HeaderContentType = "Content-Type"

// Content types of CloudEvents.
const (
	ContentTypeEvents     = "application/cloudevents"       // prefix of the structured and batch types
	ContentTypeEvent      = "application/cloudevents+json"  // structured mode
	ContentTypeEventBatch = "application/cloudevents-batch" // prefix of the batch types
)

// Headers, and their values, of a delete marker: the message that records the removal of a bucket
// key.
const (
	// HeaderKVOperation is [KVDelete] or [KVPurge] on a marker that a client wrote.
	HeaderKVOperation = "KV-Operation"
	// HeaderMarker is present on a marker that the NATS server wrote because the key expired or was
	// purged.
	HeaderMarker = "Nats-Marker-Reason"
	// HeaderHandedOver is present on the marker of a leader election key if the leader stepped down
	// and deleted the key itself. A successor then need not wait for the key's TTL.
	HeaderHandedOver = "Muster-Handed-Over"
	// HeaderRollup, with the value [RollupSubject], makes JetStream discard the key's earlier
	// revisions.
	HeaderRollup  = "Nats-Rollup"
	KVDelete      = "DEL"
	KVPurge       = "PURGE"
	RollupSubject = "sub"
)

// Headers of the idle heartbeat of a JetStream consumer.
const (
	HeaderLastConsumer = "Nats-Last-Consumer" // consumer sequence of the last delivered message
	HeaderLastStream   = "Nats-Last-Stream"   // stream sequence up to which the consumer has read
)

// ContentTypeJSON is the content type of the records that Muster stores in buckets, and so of the
// data of its events.
const ContentTypeJSON = "application/json"

// EncodeHeader percent-encodes a CloudEvents attribute for use as a header value, as the
// CloudEvents bindings for NATS and HTTP specify. It encodes spaces, double quotes, percent signs
// and every byte outside printable ASCII.
func EncodeHeader(s string) string {
	unchanged := true
	for i := range len(s) {
		if mustEncode(s[i]) {
			unchanged = false
			break
		}
	}
	if unchanged {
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

// UnquoteHeader removes the double quotes and backslash escapes that older versions of the
// CloudEvents bindings used in header values. If s is not one quoted string, it is returned
// unchanged. Call UnquoteHeader before [DecodeHeader].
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
			return s // An unescaped quote before the end: s is not a quoted string.
		case s[i] == '\\' && i+1 < len(s):
			i++
		}
		b = append(b, s[i])
	}
	return s
}

// ErrNotUTF8 is returned by [DecodeHeader] if the decoded bytes are not valid UTF-8.
var ErrNotUTF8 = errors.New("not UTF-8")

// DecodeHeader reverses [EncodeHeader]. It returns an error for a malformed percent escape, and
// [ErrNotUTF8] if the result is not valid UTF-8.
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
			return "", fmt.Errorf("a percent sign must be followed by two hexadecimal digits")
		}
		b = append(b, byte(unhex(s[i+1])<<4|unhex(s[i+2])))
		i += 2
	}
	if !utf8.Valid(b) {
		return "", ErrNotUTF8
	}
	return string(b), nil
}

// unhex returns the value of a hexadecimal digit, or -1 if c is not one.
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

// OneLine replaces the ASCII control characters in s with spaces, so that the result is safe to use
// as a header value.
func OneLine(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < ' ' || c == 0x7F {
			b[i] = ' '
		}
	}
	return string(b)
}

// ByUnverified, followed by a user's name, is recorded as the author of a change if NATS has not
// vouched for that name.
const ByUnverified = "unverified:"
