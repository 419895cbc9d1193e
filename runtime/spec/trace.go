package spec

import (
	"strings"
	"time"

	"muster/wire"
)

// Tracer begins a span, and returns its traceparent and what ends it, with the error if there was one. It does not wait.
type Tracer func(Span) (traceparent string, end func(*wire.Error))

// Span is a piece of work in a trace.
type Span struct {
	Name       string
	Kind       SpanKind
	Parent     string // traceparent; "" begins a trace
	Start      time.Time
	Attributes map[string]string // empty ones are left out
}

// SpanKind is what a span is of.
type SpanKind int

// The kinds of spans.
const (
	SpanRequest SpanKind = iota + 1
	SpanTrigger
	SpanStep
)

// The form of traceparent in version 00 of W3C Trace Context: version, trace, parent and flags in lower-case hexadecimal.
const (
	traceForm   = "00-00000000000000000000000000000000-0000000000000000-00"
	traceID     = 3  // where the trace's id begins
	traceParent = 36 // and the parent's
	traceFlags  = 53 // and the flags
)

// TraceOf is the trace that a request belongs to, as traceparent has it; "" for none. What is not valid is ignored, as W3C Trace
// Context says: another length, an id of zeros, version ff, more than one value. A later version is read as far as 00 goes, and
// goes on as 00.
func TraceOf(values []string) string {
	if len(values) != 1 {
		return ""
	}
	s := strings.Trim(values[0], " \t")
	later := !strings.HasPrefix(s, traceForm[:traceID])
	switch {
	case len(s) < len(traceForm), len(s) > len(traceForm) && (!later || s[len(traceForm)] != '-'):
		return ""
	case s[:2] == "ff":
		return ""
	}
	for i := range len(traceForm) {
		if c := s[i]; traceForm[i] == '-' && c != '-' || traceForm[i] == '0' && (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return ""
		}
	}
	if id, parent := s[traceID:traceParent], s[traceParent:traceFlags]; strings.Trim(id, "0") == "-" || strings.Trim(parent, "0") == "-" {
		return ""
	}
	if !later {
		return s
	}
	flags := "00"
	if strings.IndexByte("13579bdf", s[traceFlags+1]) >= 0 { // the trace is recorded: the one flag that 00 has
		flags = "01"
	}
	return traceForm[:traceID] + s[traceID:traceFlags] + flags
}
