package trigger

import (
	"bytes"
	"encoding/base64"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cloudevents/sdk-go/v2/event"
	"github.com/cloudevents/sdk-go/v2/types"
	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/payload"
	"muster/wire"
)

// This file implements the NATS protocol binding of CloudEvents 1.0, which maps an event to a
// message. The event type and its validation come from the Go SDK. The SDK's own NATS binding is
// not used, because it does not percent-encode header values and does not prefix every attribute.

// maxAttribute is the size limit for an attribute value, in bytes. Attributes are copied into the
// headers of stored messages.
const maxAttribute = 1024

// EncodeEvent encodes an event in binary content mode: attributes become headers and the data
// becomes the body.
func EncodeEvent(e event.Event) (header map[string][]string, body []byte, err error) {
	if err := e.Validate(); err != nil {
		return nil, nil, err
	}
	header = map[string][]string{
		wire.HeaderCESpecVersion: {e.SpecVersion()}, wire.HeaderCEID: {wire.EncodeHeader(e.ID())},
		wire.HeaderCESource: {wire.EncodeHeader(e.Source())}, wire.HeaderCEType: {wire.EncodeHeader(e.Type())},
	}
	for name, value := range map[string]string{
		"subject": e.Subject(), "dataschema": e.DataSchema(), "datacontenttype": e.DataContentType(),
	} {
		if value != "" {
			header[wire.HeaderCEPrefix+name] = []string{wire.EncodeHeader(value)}
		}
	}
	if !e.Time().IsZero() {
		header[wire.HeaderCETime] = []string{e.Time().UTC().Format(time.RFC3339Nano)}
	}
	for name, value := range e.Extensions() {
		text, err := types.Format(value)
		if err != nil {
			return nil, nil, err
		}
		header[wire.HeaderCEPrefix+name] = []string{wire.EncodeHeader(text)}
	}
	return header, e.Data(), nil
}

// DecodeEvent decodes an event from a message. It uses structured content mode if the content type
// specifies it, and otherwise binary mode if any header is an attribute. A message with neither is
// decoded as structured. Errors have the code InvalidRequest.
func DecodeEvent(header map[string][]string, body []byte) (event.Event, error) {
	attributes, contentType, err := eventHeaders(header)
	if err != nil {
		return event.Event{}, err
	}
	media := mediaType(contentType)
	switch {
	case strings.HasPrefix(media, wire.ContentTypeEventBatch):
		return event.Event{}, wire.Invalid("", "event batches are not supported; send each event separately")
	case media == wire.ContentTypeEvent, media == wire.ContentTypeEvents: // the NATS binding allows omitting "+json"
		return decodeStructured(body)
	case strings.HasPrefix(media, wire.ContentTypeEvents):
		return event.Event{}, wire.Invalid(wire.HeaderContentType, "events must have the content type %s or use binary mode", wire.ContentTypeEvent)
	case len(attributes) > 0:
		return decodeBinary(attributes, contentType, body)
	}
	return decodeStructured(body)
}

// mediaType returns a content type in lower case and without its parameters.
func mediaType(contentType string) string {
	media, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(media))
}

// eventHeaders extracts the CloudEvents attributes and the content type from message headers.
// Header names are matched case-insensitively.
func eventHeaders(header map[string][]string) (attributes map[string]string, contentType string, err error) {
	attributes = map[string]string{}
	for name, values := range header {
		lower := strings.ToLower(name)
		attribute, isAttribute := strings.CutPrefix(lower, wire.HeaderCEPrefix)
		isType := lower == strings.ToLower(wire.HeaderContentType)
		if !isAttribute && !isType {
			continue
		}
		if _, twice := attributes[attribute]; len(values) != 1 || isAttribute && twice || isType && contentType != "" {
			return nil, "", wire.Invalid(payload.Printable(lower), "header %s appears more than once", displayName(lower))
		}
		plain := wire.UnquoteHeader(values[0])
		if isType {
			contentType = plain
			continue
		}
		value, err := wire.DecodeHeader(plain)
		switch {
		case errors.Is(err, wire.ErrNotUTF8):
			return nil, "", wire.Invalid(displayName(attribute), "attribute %s is not UTF-8", displayName(attribute))
		case err != nil:
			value = plain // senders that do not encode, such as the Go SDK, may send a bare "%"
		}
		attributes[attribute] = value
	}
	return attributes, contentType, nil
}

// decodeBinary decodes an event in binary content mode.
func decodeBinary(attributes map[string]string, contentType string, body []byte) (event.Event, error) {
	if attributes["datacontenttype"] == "" && contentType != "" {
		attributes["datacontenttype"] = contentType
	}
	e := event.New(attributes["specversion"])
	if attributes["specversion"] != event.CloudEventsVersionV1 {
		return e, errVersion()
	}
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		if err := setAttribute(&e, name, attributes[name]); err != nil {
			return e, err
		}
	}
	e.DataEncoded = body
	return e, checkEvent(e)
}

func errVersion() *wire.Error {
	return wire.Invalid("specversion", "specversion must be %s", event.CloudEventsVersionV1)
}

// decodeStructured decodes an event in the CloudEvents JSON format. Null fields count as absent.
func decodeStructured(text []byte) (event.Event, error) {
	var e event.Event
	trimmed := bytes.TrimLeft(text, " \t\r\n")
	switch {
	case bytes.HasPrefix(trimmed, []byte("[")):
		return e, wire.Invalid("", "event batches are not supported; send each event separately")
	case !bytes.HasPrefix(trimmed, []byte("{")):
		return e, wire.Invalid("", "not a CloudEvent: the message has no attribute headers and its body is not a JSON object%s", formatHint(trimmed))
	}
	var fields map[string]jsontext.Value
	if err := json.Unmarshal(text, &fields); err != nil {
		return e, payload.Explain(err, text, 0, reflect.TypeFor[map[string]any]())
	}
	maps.DeleteFunc(fields, func(_ string, value jsontext.Value) bool { return value.Kind() == 'n' })
	for _, name := range []string{"specversion", "id", "source", "type"} {
		if _, ok := fields[name]; !ok {
			return e, wire.Invalid(name, "not a CloudEvent: attribute %s is required", name)
		}
	}
	var version string
	if json.Unmarshal(fields["specversion"], &version) != nil || version != event.CloudEventsVersionV1 {
		return e, errVersion()
	}
	e = event.New(version)
	data, hasData := fields["data"]
	encoded, hasBase64 := fields["data_base64"]
	if hasData && hasBase64 {
		return e, wire.Invalid("data_base64", "an event must not have both data and data_base64")
	}
	delete(fields, "data")
	delete(fields, "data_base64")
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value, err := attributeValue(name, fields[name])
		if err == nil {
			err = setAttribute(&e, name, value)
		}
		if err != nil {
			return e, err
		}
	}
	e.DataEncoded = data
	if hasBase64 {
		var text string
		err := json.Unmarshal(encoded, &text)
		if err == nil {
			e.DataEncoded, err = base64.StdEncoding.DecodeString(text)
		}
		if err != nil {
			return e, wire.Invalid("data_base64", "data_base64 must be a base64 string")
		}
	}
	return e, checkEvent(e)
}

// formatHint returns an error suffix that names the apparent format of text, or "" if the format is
// not recognized.
func formatHint(text []byte) string {
	if len(text) > 0 {
		if hint := payload.GuessFormat(text); hint != "" {
			return "; " + hint
		}
	}
	return ""
}

// attributeValue converts a JSON attribute value to a string. Standard attributes must be strings.
// Extension attributes may also be booleans or 32-bit integers.
func attributeValue(name string, value jsontext.Value) (string, error) {
	switch value.Kind() {
	case '"':
		var text string
		if err := json.Unmarshal(value, &text); err != nil {
			return "", wire.Invalid(displayName(name), "attribute %s is not a valid JSON string", displayName(name))
		}
		return text, nil
	case 't', 'f', '0':
		_, err := strconv.ParseInt(string(value), 10, 32)
		if !isStandardAttribute(name) && (err == nil || value.Kind() != '0') {
			return string(value), nil
		}
	}
	return "", wire.Invalid(displayName(name), "attribute %s must be a string", displayName(name))
}

func isStandardAttribute(name string) bool {
	return slices.Contains([]string{"id", "source", "type", "subject", "time", "dataschema", "datacontenttype", "specversion"}, name)
}

// setAttribute sets one attribute of e. The SDK's setters return no errors; checkEvent reports them
// later.
func setAttribute(e *event.Event, name, value string) error {
	if len(value) > maxAttribute || strings.ContainsFunc(value, isForbidden) {
		return wire.Invalid(displayName(name), "attribute %s must be at most %d bytes without control characters", displayName(name), maxAttribute)
	}
	switch name {
	case "specversion":
	case "id":
		e.SetID(value)
	case "source":
		e.SetSource(value)
	case "type":
		e.SetType(value)
	case "subject":
		e.SetSubject(value)
	case "dataschema":
		e.SetDataSchema(value)
	case "datacontenttype":
		e.SetDataContentType(value)
	case "time":
		at, err := types.ParseTime(value)
		if err != nil {
			return wire.Invalid(name, "time must be an RFC 3339 timestamp")
		}
		e.SetTime(at)
	default:
		e.SetExtension(name, value)
	}
	return nil
}

// isForbidden reports whether r is a control character or U+FFFD, the rune that invalid UTF-8
// decodes to. CloudEvents forbids control characters and invalid UTF-8 in strings.
func isForbidden(r rune) bool { return r < ' ' || r >= 0x7F && r <= 0x9F || r == '\uFFFD' }

// checkEvent validates e. If several attributes are invalid, it reports the first in alphabetical
// order.
func checkEvent(e event.Event) error {
	err := e.Validate()
	if err == nil {
		return nil
	}
	invalid, ok := errors.AsType[event.ValidationError](err)
	if !ok || len(invalid) == 0 {
		return wire.Invalid("", "invalid CloudEvent").Because(err)
	}
	name := displayName(slices.Sorted(maps.Keys(invalid))[0])
	return wire.Invalid(name, "invalid CloudEvent: attribute %s is not valid", name).Because(err)
}

// displayName truncates and sanitizes an untrusted name for use in an error message.
func displayName(name string) string {
	if len(name) > payload.MaxField {
		name = strings.ToValidUTF8(name[:payload.MaxField], "") + "…"
	}
	return payload.Printable(name)
}

// eventBody returns the event's data. For a trigger, that is the request body. The data content
// type must be absent or JSON. As in the CloudEvents JSON format, that means a subtype of "json" or
// one that ends in "+json".
func eventBody(e event.Event) ([]byte, error) {
	media := mediaType(e.DataContentType())
	if media != "" && !strings.HasSuffix(media, "/json") && !strings.HasSuffix(media, "+json") {
		return nil, wire.Invalid("datacontenttype", "datacontenttype must be %s", wire.ContentTypeJSON)
	}
	return e.Data(), nil
}

// padToPosition prefixes inner, a multi-line request body, with whitespace in place of the bytes
// that precede it in text, the enclosing event. The lines and columns in validation errors then
// match the file that the user wrote. inner is returned unchanged if it has only one line, is not
// found in text, or would exceed payload.Max with the padding.
func padToPosition(text, inner []byte) []byte {
	at := bytes.Index(text, inner) // JSON strings have no raw line breaks, so this is not inside one
	if at <= 0 || !payload.HasLines(inner) || at+len(inner) > payload.Max {
		return inner
	}
	before := bytes.Map(func(r rune) rune {
		if r == '\n' || r == '\r' {
			return r
		}
		return ' '
	}, text[:at])
	return append(before, inner...)
}
