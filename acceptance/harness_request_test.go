package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/network"
	"muster/runtime/natstest"
	"muster/wire"
)

// This file sends requests to Muster as a client does. Every reply is validated against the
// contract (docs/contract.md), so each test also checks the format of the errors that it receives.

// parsedReply is a reply that has been decoded and validated.
type parsedReply struct {
	subject string // subject of the request
	raw     []byte // reply body
	header  nats.Header
	failure *wire.ErrorBody  // nil if the request succeeded
	decl    wire.Declaration // the body as a declaration, if it is one
}

// mustRequest sends a request with requestWithRetry, and fails the test unless a well-formed reply
// arrives. The reply may be an error reply. headers alternates names and values.
func mustRequest(t testing.TB, nc *nats.Conn, subject, body string, headers ...string) parsedReply {
	t.Helper()
	a, err := requestWithRetry(nc, startLimit, subject, body, headers...)
	if err != nil {
		t.Fatalf("request %s: %v", subject, err)
	}
	return a
}

// mustRequestOnce is mustRequest without retries, for cases where a second request would be lost or
// would get a different reply.
func mustRequestOnce(t testing.TB, nc *nats.Conn, subject, body string, headers ...string) parsedReply {
	t.Helper()
	a, err := tryRequest(nc, startLimit, subject, body, headers...)
	if err != nil {
		t.Fatalf("request %s: %v", subject, err)
	}
	return a
}

// connectCaller opens a client connection and waits until it can reach each of the given replicas
// of the declare function. In a cluster, a replica's subscriptions may reach the client's server
// after the replica has become ready.
func connectCaller(t testing.TB, url string, replicas ...*replica) *nats.Conn {
	t.Helper()
	nc := natstest.Connect(t, url)
	for _, r := range replicas {
		natstest.Eventually(t, startLimit, "replica "+r.name+" is reachable", func() bool {
			// A replica subscribes to set last. The empty body is rejected, so nothing is written.
			_, err := nc.Request(r.subject("set.h1.a"), nil, startLimit)
			return err == nil
		})
	}
	return nc
}

// requestWithRetry calls tryRequest, and retries while an overloaded machine makes Muster reply
// with Busy or DeadlineExceeded. It does not retry in fake time, where load cannot be the cause, or
// if the request has its own timeout header.
func requestWithRetry(nc *nats.Conn, limit time.Duration, subject, body string, headers ...string) (parsedReply, error) {
	if network.Replaced() || slices.Contains(headers, wire.HeaderTimeout) {
		return tryRequest(nc, limit, subject, body, headers...)
	}
	for end := time.Now().Add(startLimit); ; <-time.After(50 * time.Millisecond) {
		a, err := tryRequest(nc, max(limit, startLimit), subject, body, headers...)
		overloaded := a.failure != nil && (a.failure.Code == wire.Busy || a.failure.Code == wire.DeadlineExceeded)
		if !overloaded || time.Now().After(end) {
			return a, err
		}
	}
}

// tryRequest sends one request and waits up to limit. It returns an error if the reply is missing
// or malformed; an error reply from Muster is returned in parsedReply.failure. It never fails the
// test, so any goroutine may call it.
func tryRequest(nc *nats.Conn, limit time.Duration, subject, body string, headers ...string) (parsedReply, error) {
	msg := nats.NewMsg(subject)
	msg.Data = []byte(body)
	for i := 0; i+1 < len(headers); i += 2 {
		msg.Header[headers[i]] = []string{headers[i+1]}
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	reply, err := nc.RequestMsgWithContext(ctx, msg)
	if err != nil {
		return parsedReply{}, err
	}
	return parseReply(subject, reply)
}

// parseReply decodes a reply from its body alone, as a client without header support would. It then
// checks that the headers agree with the body, and that an error matches the tables in this file.
func parseReply(subject string, reply *nats.Msg) (parsedReply, error) {
	a := parsedReply{subject: subject, raw: reply.Data, header: reply.Header}
	var body struct {
		Code      *wire.Code      `json:"error_code"`
		Message   *string         `json:"message"`
		RequestID *string         `json:"request_id"`
		Status    any             `json:"status"` // a number in errors, but a string in lookup replies
		Retryable *bool           `json:"retryable"`
		Details   *map[string]any `json:"details"`
	}
	dec := json.NewDecoder(bytes.NewReader(reply.Data))
	dec.UseNumber()
	if err := dec.Decode(&body); err != nil {
		return a, fmt.Errorf("reply body is not a JSON object: %w: %.200q", err, reply.Data)
	}
	message, code := reply.Header.Get("Nats-Service-Error"), reply.Header.Get("Nats-Service-Error-Code")
	if body.Code == nil {
		if message != "" || code != "" {
			return a, fmt.Errorf("error headers (%s %q) on a successful reply %.200q", code, message, reply.Data)
		}
		if err := json.Unmarshal(reply.Data, &a.decl); err != nil {
			a.decl = wire.Declaration{}
		}
		return a, nil
	}
	status, err := strconv.Atoi(fmt.Sprint(body.Status))
	if body.Message == nil || body.RequestID == nil || err != nil || body.Retryable == nil || body.Details == nil {
		return a, fmt.Errorf("error body lacks a required field: %s", reply.Data)
	}
	a.failure = &wire.ErrorBody{
		Code: *body.Code, Message: *body.Message, RequestID: *body.RequestID, Status: status,
		Retryable: *body.Retryable, Details: *body.Details,
	}
	want, listed := commonErrorCodes[*body.Code]
	if !listed {
		want, listed = joinErrorCodes[*body.Code]
	}
	if !listed {
		want, listed = resolveErrorCodes[*body.Code]
	}
	if !listed {
		want, listed = rolloutErrorCodes[*body.Code]
	}
	switch {
	case !listed:
		return a, fmt.Errorf("unknown error_code in %s", reply.Data)
	case want.status != status, want.retryable != *body.Retryable:
		return a, fmt.Errorf("%s must have status %d and retryable %t: %s", *body.Code, want.status, want.retryable, reply.Data)
	case code != strconv.Itoa(status):
		return a, fmt.Errorf("status is %q in the header but %d in the body", code, status)
	case message != *body.Message:
		return a, fmt.Errorf("message is %q in the header but %q in the body", message, *body.Message)
	case len(*body.Message) > 512:
		return a, fmt.Errorf("error message is too long: %d bytes", len(*body.Message))
	case *body.RequestID == "":
		return a, errors.New("error body has an empty request_id")
	}
	return a, nil
}

// commonErrorCodes lists the error codes that all functions share, and those of declare. The tables
// in this file repeat the contract on purpose, so that a change in package wire fails the tests.
var commonErrorCodes = map[wire.Code]struct {
	status    int
	retryable bool
}{
	"InvalidRequest":        {400, false},
	"UnsupportedApiVersion": {400, false},
	"AgentDestroyed":        {400, false},
	"HiveNotDeclared":       {404, false},
	"AgentNotDeclared":      {404, false},
	"RevisionNotFound":      {404, false},
	"Overtaken":             {409, false},
	"AgentsNotDestroyed":    {409, false},
	"RevisionMismatch":      {409, false},
	"RequestIdReused":       {409, false},
	"TooLarge":              {413, false},
	"CorruptRecord":         {500, false},
	"Internal":              {500, false},
	"Busy":                  {503, true},
	"Contended":             {503, true},
	"Unavailable":           {503, true},
	"DeadlineExceeded":      {504, true},
}

// mustSucceed fails the test unless the request succeeded. It returns the declaration in the reply,
// if any.
func (a parsedReply) mustSucceed(t testing.TB) wire.Declaration {
	t.Helper()
	if a.failure != nil {
		t.Fatalf("%s failed: %s", a.subject, a.raw)
	}
	return a.decl
}

// mustFailWith fails the test unless the request failed with the given code, and returns the error.
func (a parsedReply) mustFailWith(t testing.TB, code wire.Code) wire.ErrorBody {
	t.Helper()
	if a.failure == nil {
		t.Fatalf("%s succeeded, want %s: %.300s", a.subject, code, a.raw)
	}
	if a.failure.Code != code {
		t.Fatalf("%s: got %s, want %s: %s", a.subject, a.failure.Code, code, a.raw)
	}
	return *a.failure
}

// intDetail returns the named field of an error's details, or -1 if it is missing or not an
// integer.
func intDetail(e wire.ErrorBody, name string) int64 {
	n, ok := e.Details[name].(json.Number)
	if !ok {
		return -1
	}
	i, err := n.Int64()
	if err != nil {
		return -1
	}
	return i
}

// stateBody returns the body of a declare.set or declare.create request for agent state s.
func stateBody(s string) string { return `{"state":"` + s + `"}` }

// request describes a request to send. headers alternates names and values.
type request struct {
	subject, body string
	headers       []string
}

// requestConcurrently sends n requests at the same time and returns the replies in request order.
// It fails the test unless every request gets a well-formed reply.
func requestConcurrently(t testing.TB, nc *nats.Conn, n int, makeRequest func(i int) request) []parsedReply {
	t.Helper()
	replies, errs := make([]parsedReply, n), make([]error, n)
	start := make(chan struct{})
	var wg sync.WaitGroup
	for i := range n {
		r := makeRequest(i)
		wg.Go(func() {
			<-start
			replies[i], errs[i] = requestWithRetry(nc, startLimit, r.subject, r.body, r.headers...)
		})
	}
	close(start)
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("%d concurrent requests: %v", n, err)
	}
	return replies
}

// mustDecode fails the test unless the request succeeded, and decodes the reply body into v.
func (a parsedReply) mustDecode(t testing.TB, v any) {
	t.Helper()
	a.mustSucceed(t)
	if err := json.Unmarshal(a.raw, v); err != nil {
		t.Fatalf("%s: %v: %.300s", a.subject, err, a.raw)
	}
}

// joinErrorCodes lists the error codes specific to the join function.
var joinErrorCodes = map[wire.Code]struct {
	status    int
	retryable bool
}{
	"RackNotFound":                       {404, false},
	"MultirackJoinPendingConfigUpdate":   {409, true},
	"MultirackJoinGenerationUnavailable": {409, false},
	"MultirackJoinNotStarted":            {409, false},
	"MultirackJoinInProgress":            {409, false},
	"MultirackJoinCompleted":             {409, false},
	"MultirackJoinFailed":                {409, false},
	"MembershipChangeNoLongerAllowed":    {409, false},
	"StillInitializing":                  {409, false},
	"AlreadyInitialized":                 {409, false},
	"InitializationFailed":               {409, false},
	"ChangeInProgress":                   {409, false},
	"NoSubnetLeft":                       {409, false},
	"TooFewMembers":                      {503, true},
	"RecordBehind":                       {409, false},
	"StaleGeneration":                    {409, false},
}

// resolveErrorCodes lists the error codes specific to the resolve function.
var resolveErrorCodes = map[wire.Code]struct {
	status    int
	retryable bool
}{
	"ServiceNotFound": {404, false},
	"LeaseExpired":    {410, false},
	"NotResolvedYet":  {503, true},
	"TooStale":        {503, true},
}

// rolloutErrorCodes lists the error codes specific to the rollout function.
var rolloutErrorCodes = map[wire.Code]struct {
	status    int
	retryable bool
}{
	"RolloutNotFound": {404, false},
	"RolloutState":    {409, false},
	"FunctionRunning": {409, false},
	"AppNotFound":     {404, false}, "AppState": {409, false}, "FileNotFound": {404, false}, "DigestMismatch": {400, false},
	"SecretNotFound": {404, false}, "InUse": {409, false}, "NotDeclared": {403, false},
	"RecordNotFound": {404, false},
}
