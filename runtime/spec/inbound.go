package spec

import (
	"cmp"
	"maps"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/internal/release"
	"muster/runtime/payload"
	"muster/wire"
)

// This file parses the subject and headers of an incoming request; see [Inbound]. The body is
// decoded later, by [Op.Handle].

// Default and maximum of the Muster-Timeout header.
const (
	timeoutDefault = 4 * time.Second
	timeoutMax     = 60 * time.Second
)

// CanonicalHeaders rewrites the names of Muster's headers and of traceparent to their canonical
// letter case. It modifies h and returns it, and does not allocate if the names are already
// canonical. This is needed because NATS preserves case, while HTTP-style libraries send names such
// as "Traceparent" and "muster-timeout".
//
// If a header occurs in several spellings, the canonical one wins, or else the one that sorts
// first.
func CanonicalHeaders(h map[string][]string) map[string][]string {
	for name := range h {
		if canonicalHeaderName(name) != name {
			return canonicalizeHeaders(h)
		}
	}
	return h
}

// canonicalizeHeaders is the slow path of [CanonicalHeaders].
func canonicalizeHeaders(h map[string][]string) map[string][]string {
	for _, name := range slices.Sorted(maps.Keys(h)) {
		canonical := canonicalHeaderName(name)
		if canonical == name {
			continue
		}
		if _, exists := h[canonical]; !exists {
			h[canonical] = h[name]
		}
		delete(h, name)
	}
	return h
}

// headerPrefix begins the names of Muster's own headers, all of which are in canonical MIME form.
const headerPrefix = "Muster-"

// canonicalHeaderName returns the canonical spelling of a Muster header or traceparent. It returns
// any other name unchanged.
func canonicalHeaderName(name string) string {
	switch {
	case len(name) > len(headerPrefix) && strings.EqualFold(name[:len(headerPrefix)], headerPrefix):
		return textproto.CanonicalMIMEHeaderKey(name)
	case len(name) == len(wire.HeaderTraceparent) && strings.EqualFold(name, wire.HeaderTraceparent):
		return wire.HeaderTraceparent
	}
	return name
}

// Inbound is an incoming request before its body is decoded. It comes either from a NATS request or
// from a trigger.
type Inbound struct {
	Subject string
	Reply   string
	Data    []byte
	Read    bool                // Data has been decoded, so any later validation error comes from the handler
	Header  map[string][]string // normalized by [CanonicalHeaders]
	Arrived time.Time           // when it arrived, or when it was sent if that is known to be earlier

	ids       []string      // values of the subject's parameters; set by Parse
	idsBuf    [2]string     // backing array of ids, to avoid an allocation
	RequestID string        // the idempotency key, or ""
	Cause     string        // CloudEvents id of the trigger
	By        string        // the requester's identity; if "", it is taken from the headers
	Trigger   bool          // it is a trigger, so no caller is waiting for a reply
	Hops      int           // of a trigger; see [wire.HeaderHops]
	trace     string        // W3C traceparent, or ""; set by Parse
	api       int           // API version; set by Parse
	Timeout   time.Duration // set by Parse

	// Level decides which ops and fields the request may use. If it is nil, those that name a level are refused.
	Level *release.Gate
}

// Parse validates the headers, the subject and the size of the body of a request to op, and fills in
// the fields that derive from them. function is the part of the subject that names the op's function
// ([Function.Path]), and op.IDs names the subject's parameters. If Parse fails, the fields that it
// has already parsed remain set, so that the error reply can use them.
func (in *Inbound) Parse(function string, op *Op) error {
	in.Timeout, in.api, in.trace = timeoutDefault, 2, TraceOf(in.Header[wire.HeaderTraceparent])
	if v := in.First(wire.HeaderTimeout); v != "" {
		d, err := time.ParseDuration(v)
		if err != nil || d <= 0 {
			return wire.Invalid(wire.HeaderTimeout, "%s must be a positive duration, such as 4s", wire.HeaderTimeout)
		}
		in.Timeout = min(d, timeoutMax)
	}
	in.Timeout = cmp.Or(op.Timeout, in.Timeout)
	if hops := in.First(wire.HeaderHops); hops != "" && !in.Trigger { // a send that the registry requests
		n, _ := strconv.ParseUint(hops, 10, 8) // 0 if it is malformed
		in.Hops = int(n)
	}
	if v, ok := in.Header[wire.HeaderRequestID]; ok {
		if len(v) != 1 || !wire.ValidRequestID(v[0]) {
			return wire.Invalid(wire.HeaderRequestID, "%s must be 1 to 64 letters, digits, - or _", wire.HeaderRequestID)
		}
		in.RequestID = v[0]
	}
	switch in.First(wire.HeaderAPIVersion) {
	case "", "2":
	case "1":
		in.api = 1
	default:
		return wire.Errorf(wire.UnsupportedAPIVersion, "%s must be 1 or 2", wire.HeaderAPIVersion)
	}
	in.ids = wire.SubjectIDs(in.idsBuf[:0], in.Subject, function, op.Name)
	if err := checkIDs(function, op, in.ids); err != nil {
		return err
	}
	limit := payload.Max
	if op.TakesRaw() {
		limit = wire.FileChunk
	}
	if len(in.Data) > limit {
		return wire.Errorf(wire.TooLarge, "the body is %d bytes, the limit is %d", len(in.Data), limit).
			With("size", len(in.Data)).With("limit", limit)
	}
	return nil
}

// checkIDs validates the tokens that follow the op in a subject.
func checkIDs(function string, op *Op, ids []string) error {
	names := len(op.IDs)
	if op.TextKey && len(ids) >= names {
		names--
		key := strings.Join(ids[names:], ".")
		if _, ok := wire.UnescapeKey(key); !ok {
			return cmp.Or[error](wire.CheckKey(op.IDs[names], key), wire.Invalid(op.IDs[names], "%s must be escaped in the subject: write %s", op.IDs[names], wire.EscapeKey(key)))
		}
	}
	if len(ids) != len(op.IDs) {
		return wire.Invalid("subject", "the subject must be %s, each name matching %s",
			wire.Subject(function, op.Name, angleBracketed(op.IDs)...), wire.NamePattern)
	}
	for i, id := range ids[:names] {
		if err := wire.CheckName(op.IDs[i], id); err != nil {
			return err
		}
	}
	return nil
}

// First returns the first value of the named header, or "" if there is none.
func (in *Inbound) First(header string) string {
	if v := in.Header[header]; len(v) > 0 {
		return v[0]
	}
	return ""
}

// angleBracketed formats parameter names as placeholders, such as "<service>".
func angleBracketed(names []string) []string {
	out := make([]string, len(names))
	for i, n := range names {
		out[i] = "<" + strings.ToLower(n) + ">"
	}
	return out
}
