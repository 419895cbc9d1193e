package spec

import (
	"strings"
	"time"

	"muster/wire"
)

// Tracer starts a span of a distributed trace. It returns the span's W3C traceparent, and a
// function that ends the span with an error or nil. A Tracer must not block.
type Tracer func(Span) (traceparent string, end func(*wire.Error))

// Span describes the start of one unit of work in a trace.
type Span struct {
	Name       string
	Kind       SpanKind
	Parent     string // traceparent of the parent span; "" starts a new trace
	Start      time.Time
	Attributes map[string]string // attributes with empty values are omitted
}

// SpanKind is the kind of work that a span covers.
type SpanKind int

// Kinds of spans.
const (
	SpanRequest SpanKind = iota + 1 // handling a NATS request
	SpanTrigger                     // handling a trigger
	SpanStep                        // one run of a [Worker] for one key
)

// Layout of a traceparent in version 00 of W3C Trace Context: version, trace id, parent id and
// flags, in lower-case hexadecimal.
const (
	traceparentTemplate = "00-00000000000000000000000000000000-0000000000000000-00" // "0" stands for any hex digit
	traceIDOffset       = 3
	parentIDOffset      = 36
	flagsOffset         = 53
)

// TraceOf validates the values of a traceparent header. It returns the traceparent in version 00,
// or "" if it is absent or invalid.
//
// As W3C Trace Context requires, it treats as invalid a wrong length, an all-zero id, version ff
// and multiple values. From a version above 00 it reads only the fields that version 00 has.
func TraceOf(values []string) string {
	if len(values) != 1 {
		return ""
	}
	s := strings.Trim(values[0], " \t")
	isNewerVersion := !strings.HasPrefix(s, traceparentTemplate[:traceIDOffset])
	switch {
	case len(s) < len(traceparentTemplate), len(s) > len(traceparentTemplate) && (!isNewerVersion || s[len(traceparentTemplate)] != '-'):
		return ""
	case s[:2] == "ff":
		return ""
	}
	for i := range len(traceparentTemplate) {
		if c := s[i]; traceparentTemplate[i] == '-' && c != '-' || traceparentTemplate[i] == '0' && (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return ""
		}
	}
	// Reject all-zero ids. Each slice includes the "-" after the id, so trimming the zeros from
	// such an id leaves "-".
	if id, parent := s[traceIDOffset:parentIDOffset], s[parentIDOffset:flagsOffset]; strings.Trim(id, "0") == "-" || strings.Trim(parent, "0") == "-" {
		return ""
	}
	if !isNewerVersion {
		return s
	}
	flags := "00"
	// Keep only the lowest bit of the flags, "sampled", which is the only flag of version 00.
	if strings.IndexByte("13579bdf", s[flagsOffset+1]) >= 0 {
		flags = "01"
	}
	return traceparentTemplate[:traceIDOffset] + s[traceIDOffset:flagsOffset] + flags
}
