package otlp

import (
	"encoding/hex"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"google.golang.org/protobuf/encoding/protowire"

	"muster/runtime/spec"
)

// This file encodes the messages of opentelemetry/proto/collector/trace/v1 as protobuf or JSON.

const (
	maxAttributeBytes = 256 // the attributes of spans include NATS subjects, whose length callers control
	statusError       = 2
)

// spanKinds maps Muster's units of work to OpenTelemetry's kinds server, consumer and internal.
var spanKinds = map[spec.SpanKind]int{spec.SpanRequest: 2, spec.SpanTrigger: 5, spec.SpanStep: 1}

type message []field

// field is a field of a message, with its number in protobuf and its name in JSON. value is a string,
// an int, a uint64 for a time, a []byte for an id, a message or a []message.
type field struct {
	number protowire.Number
	name   string
	value  any
}

func exportRequest(resource message, batch []*span) message {
	spans := make([]message, len(batch))
	for i, s := range batch {
		spans[i] = s.message()
	}
	scopeSpans := message{{1, "scope", message{{1, "name", "muster"}}}, {2, "spans", spans}}
	return message{{1, "resourceSpans", []message{{{1, "resource", resource}, {2, "scopeSpans", []message{scopeSpans}}}}}}
}

func resourceOf(values map[string]string) message {
	all := attributes(values, math.MaxInt)
	if values["process.pid"] == "" {
		all = append(all, attribute("process.pid", field{3, "intValue", os.Getpid()}))
	}
	return message{{1, "attributes", all}}
}

func (s *span) message() message {
	all := attributes(s.Attributes, maxAttributeBytes)
	if s.code != "" {
		all = append(all, attribute("error.type", field{1, "stringValue", validText(string(s.code), maxAttributeBytes)}))
	}
	m := message{
		{1, "traceId", s.traceID[:]}, {2, "spanId", s.spanID[:]}, {5, "name", validText(s.Name, maxAttributeBytes)}, {6, "kind", spanKinds[s.Kind]},
		{7, "startTimeUnixNano", uint64(s.Start.UnixNano())}, {8, "endTimeUnixNano", uint64(s.end.UnixNano())}, {9, "attributes", all},
	}
	if s.parentID != [8]byte{} {
		m = append(m, field{4, "parentSpanId", s.parentID[:]})
	}
	if s.isFailed {
		m = append(m, field{15, "status", message{{2, "message", validText(string(s.code), maxAttributeBytes)}, {3, "code", statusError}}})
	}
	return m
}

func attributes(values map[string]string, maxBytes int) (all []message) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if values[key] != "" {
			all = append(all, attribute(validText(key, maxBytes), field{1, "stringValue", validText(values[key], maxBytes)}))
		}
	}
	return all
}

func attribute(key string, value field) message {
	return message{{1, "key", key}, {2, "value", message{value}}}
}

// validText cuts text and replaces invalid UTF-8, for which a collector would reject the whole batch.
func validText(text string, maxBytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), maxBytes)], "?")
}

func (m message) appendProto(b []byte) []byte {
	for _, f := range m {
		lengthPrefixed := func(value []byte) {
			b = protowire.AppendBytes(protowire.AppendTag(b, f.number, protowire.BytesType), value)
		}
		switch v := f.value.(type) {
		case int:
			b = protowire.AppendVarint(protowire.AppendTag(b, f.number, protowire.VarintType), uint64(v))
		case uint64:
			b = protowire.AppendFixed64(protowire.AppendTag(b, f.number, protowire.Fixed64Type), v)
		case string:
			lengthPrefixed([]byte(v))
		case []byte:
			lengthPrefixed(v)
		case message:
			lengthPrefixed(v.appendProto(nil))
		case []message:
			var buffer []byte
			for _, element := range v {
				buffer = element.appendProto(buffer[:0])
				lengthPrefixed(buffer)
			}
		}
	}
	return b
}

// MarshalJSONTo implements [json.MarshalerTo] with OTLP's mapping, which has ids in hexadecimal.
func (m message) MarshalJSONTo(e *jsontext.Encoder) error {
	object := make(map[string]any, len(m))
	for _, f := range m {
		switch v := f.value.(type) {
		case uint64:
			object[f.name] = strconv.FormatUint(v, 10)
		case []byte:
			object[f.name] = hex.EncodeToString(v)
		default:
			object[f.name] = v
		}
	}
	return json.MarshalEncode(e, object)
}

// rejectedSpans returns the number of spans that a successful response reports as rejected.
func rejectedSpans(body []byte, isJSON bool) uint64 {
	if !isJSON {
		partialSuccess, _ := protowire.ConsumeBytes(firstField(body, protowire.BytesType))
		count, _ := protowire.ConsumeVarint(firstField(partialSuccess, protowire.VarintType))
		return count
	}
	var response struct {
		PartialSuccess struct {
			RejectedSpans jsontext.Value `json:"rejectedSpans"` // a number, or one in a string
		} `json:"partialSuccess"`
	}
	_ = json.Unmarshal(body, &response) // the status has said that the request succeeded
	count, _ := strconv.ParseUint(strings.Trim(string(response.PartialSuccess.RejectedSpans), `"`), 10, 64)
	return count
}

// firstField returns the encoded value of field 1 of a protobuf message, or nil.
func firstField(b []byte, want protowire.Type) []byte {
	for {
		number, kind, length := protowire.ConsumeField(b)
		if length < 0 {
			return nil
		} else if _, _, tagLength := protowire.ConsumeTag(b); number == 1 && kind == want {
			return b[tagLength:length]
		}
		b = b[length:]
	}
}
