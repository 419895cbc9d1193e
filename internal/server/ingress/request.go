package ingress

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/internal/custom"
	"muster/runtime/payload"
	"muster/wire"
)

// This file reads the parts of an HTTP request.

const openAPIFile = "openapi.json"

// target is what a path names. The key is "" for list, schema and openAPIFile, and the function is ""
// for the OpenAPI document of all functions.
type target struct{ function, op, key string }

// parseTarget parses an escaped path. It does not clean it, because a key may be ".." or contain "//".
func parseTarget(path string) (t target, err error) {
	if path == "/"+openAPIFile {
		return target{op: openAPIFile}, nil
	}
	var rest, key string
	var hasKey bool
	t.function, rest, _ = strings.Cut(strings.TrimPrefix(path, "/"), "/")
	t.op, key, hasKey = strings.Cut(rest, "/")
	switch isKeyless := t.op == "list" || t.op == "schema" || t.op == openAPIFile; {
	case custom.CheckName(t.function) != nil, hasKey == isKeyless, hasKey && custom.CheckWord(t.op) != nil:
		return target{}, refuse(notFound, "the path must be /FUNCTION/OP/KEY, and name a custom function; see /%s", openAPIFile)
	case isKeyless:
		return t, nil
	}
	if t.key, err = url.PathUnescape(key); err != nil {
		return target{}, wire.Invalid("key", "the key is not percent-encoded correctly")
	}
	return t, wire.CheckKey("key", t.key)
}

// subject returns the subject of a request. A GET gets one that reaches no op which changes a record.
func (t target) subject(method string) string {
	switch {
	case t.key == "":
		return wire.Subject(t.function, t.op)
	case method == http.MethodGet && t.op != "view":
		return custom.ReadSubject(t.function, t.op, wire.EscapeKey(t.key))
	}
	return wire.Subject(t.function, t.op, wire.EscapeKey(t.key))
}

// requestID derives a request id from the named header. It returns "" if there is no such header.
func requestID(h http.Header, name string) (string, error) {
	values := h[name]
	if values == nil {
		return "", nil
	}
	id := wire.UnquoteHeader(values[0]) // the IETF's draft quotes an Idempotency-Key
	if len(values) > 1 || id == "" {
		return "", wire.Invalid(name, "the header %s must appear once, and not be empty", name)
	} else if !wire.ValidRequestID(id) {
		return wire.TriggerID("", id), nil
	}
	return id, nil
}

// prefersAsync reports whether a request has the preference respond-async of RFC 7240.
func prefersAsync(h http.Header) bool {
	for _, list := range h["Prefer"] {
		for preference := range strings.SplitSeq(list, ",") {
			if name, _, _ := strings.Cut(preference, ";"); strings.EqualFold(strings.TrimSpace(name), "respond-async") {
				return true
			}
		}
	}
	return false
}

// isEvent reports whether a request claims to be a CloudEvent, in either content mode.
func isEvent(h http.Header) bool {
	return h["Ce-Specversion"] != nil || h["Ce-Id"] != nil || strings.HasPrefix(strings.ToLower(h.Get("Content-Type")), wire.ContentTypeEvents)
}

// bearerToken returns "" if the request has no token.
func bearerToken(h http.Header) string {
	if scheme, token, _ := strings.Cut(h.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	return ""
}

// checkLocal returns an error if a request to an ingress without tokens may not come from a program on
// this machine. Any web page can have its visitor's browser send requests to loopback, also under the
// page's own host name (DNS rebinding).
func checkLocal(r *http.Request) error {
	h := r.Header
	if site := h.Get("Sec-Fetch-Site"); h["Origin"] != nil || site != "" && site != "none" {
		return refuse(forbidden, "this ingress has no tokens, so web pages may not call it")
	}
	if !IsLoopback((&url.URL{Host: r.Host}).Hostname()) || h["Forwarded"] != nil || h["X-Forwarded-For"] != nil || h["X-Real-Ip"] != nil {
		return refuse(forbidden, "this ingress has no tokens, so a proxy or another host name can reach only signed webhooks; call it as localhost, or use muster server")
	}
	return nil
}

// IsLoopback reports whether host is localhost or a loopback address.
func IsLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host) // the zero value for a name
	return ip.IsLoopback() || strings.EqualFold(host, "localhost")
}

// readBody allocates memory only for the bytes that arrive.
func readBody(r *http.Request) (body []byte, err error) {
	switch size := r.ContentLength; {
	case size > payload.Max:
		return nil, tooLarge(size)
	case size >= 0 && size <= 4<<10:
		body = make([]byte, size)
		_, err = io.ReadFull(r.Body, body)
	default:
		body, err = io.ReadAll(io.LimitReader(r.Body, payload.Max+1))
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, refuse(requestTimeout, "the request did not arrive within %v", readTimeout)
	case err != nil:
		return nil, wire.Invalid("", "the body is incomplete, or its chunks are malformed")
	case len(body) > payload.Max:
		return nil, tooLarge(int64(len(body)))
	}
	return body, nil
}

// isString reports whether an object's field is a string, which may be nullable.
func isString(object *jsonschema.Schema, field string) bool {
	if object.Properties == nil {
		return false
	}
	s := object.Properties.Value(field)
	return s != nil && slices.ContainsFunc(append([]*jsonschema.Schema{s}, s.OneOf...), func(s *jsonschema.Schema) bool { return s != nil && s.Type == "string" })
}

// queryBody converts the query of a GET to a body with the given schema. A parameter is the text of a
// string field, and JSON for any other field. The function checks the result.
func queryBody(query string, schema *jsonschema.Schema) ([]byte, error) {
	parameters, err := url.ParseQuery(query)
	if err != nil {
		return nil, wire.Invalid("query", "the query is not percent-encoded correctly")
	}
	fields := map[string]jsontext.Value{}
	for name, values := range parameters {
		value := jsontext.Value(values[0])
		if isString(schema, name) || !value.IsValid() {
			value, err = jsontext.AppendQuote(nil, values[0])
		}
		if err != nil || len(values) > 1 {
			return nil, wire.Invalid(payload.Printable(name), "the query parameter %.80q must appear once, and be UTF-8", name)
		}
		fields[name] = value
	}
	body, err := json.Marshal(fields, json.Deterministic(true))
	if err != nil {
		return nil, wire.Invalid("query", "the query has a name that is not UTF-8, or a value that is nested too deeply")
	}
	return body, nil
}
