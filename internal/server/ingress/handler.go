package ingress

import (
	"cmp"
	"crypto/rand"
	"errors"
	"net/http"
	"strconv"

	"github.com/nats-io/nats.go"

	"muster/runtime/store"
	"muster/wire"
)

// This file routes a request, and passes it to a function that replies.

// exchange is one HTTP request and its response.
type exchange struct {
	*http.Request
	target
	response http.Header
	session  *session // nil for a webhook's delivery
	id       string   // the request id, or ""
	body     []byte
	isRead   bool // the sender is authenticated, and the whole body has arrived
}

// Values of response headers. net/http does not modify them.
var jsonType, noSniffing, noStore = []string{wire.ContentTypeJSON}, []string{"nosniff"}, []string{"no-store"}

func (g *Ingress) serveHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	x := exchange{Request: r, response: h}
	var status int
	var body []byte
	if err := store.CatchPanic(func() (err error) { status, body, err = g.handle(&x); return err }); err != nil {
		e := wire.AsError(err)
		if e.Code == wire.Internal {
			x.id = cmp.Or(x.id, rand.Text())
			g.log.Error("an HTTP request failed", "function", x.function, "op", x.op, "request_id", x.id, "cause", err)
		}
		status, body = e.Status(), errorBody(e, x.id)
		if e.Code == methodNotAllowed {
			h.Set("Allow", e.Details["allow"].(string))
		}
		// Strangers keep no connection, and net/http would wait for the body before it responds.
		if !x.isRead && (x.session == nil || r.ContentLength != 0) {
			h.Set("Connection", "close")
		}
	}
	switch status {
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", "Bearer")
	case http.StatusServiceUnavailable:
		h.Set("Retry-After", "1")
	}
	if h["Content-Type"], h["X-Content-Type-Options"] = jsonType, noSniffing; r.Method == http.MethodGet {
		h["Cache-Control"] = noStore
	}
	g.count(status)
	w.WriteHeader(status)
	_, _ = w.Write(body) // the client may be gone
	_, _ = w.Write(newline)
}

var newline = []byte{'\n'}

func (g *Ingress) count(status int) { g.responses.WithLabelValues(strconv.Itoa(status)).Inc() }

// handle returns either the response, which may be an error of the function, or an error of the ingress.
func (g *Ingress) handle(x *exchange) (status int, body []byte, err error) {
	if isSurplus(x.Request) {
		return 0, nil, wire.Errorf(wire.Busy, "the ingress has %d connections, which is the limit; retry, and use fewer connections", maxConnections)
	}
	if x.target, err = parseTarget(x.URL.EscapedPath()); err != nil {
		return 0, nil, err
	}
	switch token := bearerToken(x.Header); {
	case isSigned(x.Header) && (token == "" || g.sessions == nil):
		return g.deliver(x)
	case g.sessions == nil:
		if err := checkLocal(x.Request); err != nil {
			return 0, nil, err
		}
		x.session = g.local
	default:
		if x.session, err = g.sessions.acquire(token, x.RemoteAddr); err != nil {
			return 0, nil, err
		}
		defer g.sessions.release(x.session)
	}
	switch {
	case x.Method == http.MethodGet:
		return g.get(x)
	case x.key == "":
		return 0, nil, wrongMethod(x.op, http.MethodGet)
	case x.Method == http.MethodPost:
		return g.post(x)
	}
	return 0, nil, wrongMethod("an op", "GET, POST")
}

func (g *Ingress) get(x *exchange) (int, []byte, error) {
	switch {
	case x.ContentLength != 0:
		return 0, nil, wire.Invalid("", "a GET has no body; put the fields in the query, or use POST")
	case x.op == openAPIFile:
		document, err := g.openAPI(x)
		return http.StatusOK, document, err
	case x.URL.RawQuery != "":
		op, err := g.opOf(x)
		if err != nil {
			return 0, nil, err
		} else if op.Triggerable {
			return 0, nil, wrongMethod("the op "+x.op, http.MethodPost)
		}
		if x.body, err = queryBody(x.URL.RawQuery, op.Request); err != nil {
			return 0, nil, err
		}
	}
	return g.call(x)
}

func (g *Ingress) post(x *exchange) (_ int, _ []byte, err error) {
	if x.URL.RawQuery != "" {
		return 0, nil, wire.Invalid("query", "a POST takes its fields in the body; write a ? in a key as %%3F")
	}
	if x.id, err = requestID(x.Header, "Idempotency-Key"); err != nil {
		return 0, nil, err
	}
	if x.body, err = readBody(x.Request); err != nil {
		return 0, nil, err
	}
	if x.isRead = true; !isEvent(x.Header) && !prefersAsync(x.Header) {
		return g.call(x)
	}
	op, err := g.opOf(x)
	if err != nil {
		return 0, nil, err
	}
	return g.enqueue(x, op, x.session.source, x.session.request)
}

// call sends a request, and returns the function's reply. It reads the function's definition only to
// explain a failure, so an op can be called as soon as any replica has it.
func (g *Ingress) call(x *exchange) (int, []byte, error) {
	m := &nats.Msg{Subject: x.subject(x.Method), Data: x.body}
	if trace := x.Header["Traceparent"]; x.id != "" || trace != nil {
		if m.Header = (nats.Header{wire.HeaderTraceparent: trace}); x.id != "" {
			m.Header[wire.HeaderRequestID] = []string{x.id}
		}
	}
	reply, err := x.session.request(m)
	if errors.Is(err, nats.ErrNoResponders) {
		return 0, nil, cmp.Or[error](g.whyNotServed(x), wire.Errorf(wire.Unavailable, "no replica of %s serves the op %s; see muster status", x.function, x.op))
	} else if err != nil {
		return 0, nil, err
	}
	code := reply.Header.Get(wire.HeaderErrorCode)
	if code == "" {
		return http.StatusOK, reply.Data, nil
	}
	status, _ := strconv.Atoi(code)
	if status < 400 || status > 599 { // a function is not trusted
		return 0, nil, wire.Errorf(wire.Internal, "the function's reply has an invalid status").With("outcome", wire.Unknown)
	}
	if status == http.StatusBadRequest && x.Method == http.MethodGet { // from view, if the op is not read-only
		err = g.whyNotServed(x)
	}
	return status, reply.Data, err
}

// whyNotServed returns an error if the function's definition shows that the request can never succeed.
func (g *Ingress) whyNotServed(x *exchange) error {
	op, err := g.opOf(x)
	if isNotFound(err) {
		return err
	} else if err == nil && op.Triggerable && x.Method == http.MethodGet {
		return wrongMethod("the op "+x.op, http.MethodPost)
	}
	return nil
}
