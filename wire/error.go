package wire

import (
	"errors"
	"fmt"
	"strings"
)

// Error is the failure of a request to Muster. Request handlers return it, and package client
// decodes error replies into it. Use errors.As to get at its Code.
type Error struct {
	Code    Code
	Message string         // for the caller; at most 512 bytes; never quotes the request body
	Details map[string]any // keys depend on Code, as listed in docs/contract.md; may be nil
	cause   error          // logged, but never sent to the caller
	status  int            // set by WithStatus
}

// ErrorBody is the JSON body of an error reply. It is the wire form of an [Error].
type ErrorBody struct {
	Code    Code   `json:"error_code"`
	Message string `json:"message"`
	// RequestID is the caller's [HeaderRequestID], or else a generated id. The server logs it with
	// the error.
	RequestID string         `json:"request_id"`
	Status    int            `json:"status"`    // see [Code.Status]
	Retryable bool           `json:"retryable"` // see [Code.Retryable]
	Details   map[string]any `json:"details"`
}

// Values of Details["reason"] in an [Unavailable] error.
const (
	NotConnected         = "not_connected"         // Muster has no connection to NATS
	JetStreamUnavailable = "jetstream_unavailable" // JetStream does not respond or cannot store data
	BucketMissing        = "bucket_missing"        // a required key-value bucket does not exist
	PermissionDenied     = "permission_denied"     // Muster's NATS user lacks a permission
	ServerTooOld         = "server_too_old"        // the NATS server's version is not supported
	LevelTooLow          = "level_too_low"         // the request uses a feature above the cluster's level
	ReplicaTooOld        = "replica_too_old"       // the replica is below the cluster's level, and is stopping
)

// Values of Details["outcome"], which every error of an op that changes state has. They state
// whether the requested change was applied.
const (
	NotApplied = "not_applied" // nothing was changed, and nothing will be
	Recorded   = "recorded"    // the change is stored, but a later step is unfinished; repeat the request
	Unknown    = "unknown"     // the change may have been stored; retry with the same [HeaderRequestID]
)

// maxMessageLen is the maximum length of an error message, in bytes.
const maxMessageLen = 512

// Errorf returns an Error with the given code and a formatted message, truncated to 512 bytes. The
// message is sent to the caller. To wrap another error, use [Error.Because] instead of %w.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: truncateMessage(fmt.Sprintf(format, args...))}
}

// maxFieldLen is the length in bytes to which an overlong Details["field"] is truncated. Every
// valid field path is shorter.
const maxFieldLen = 200

// Invalid returns an [InvalidRequest] error with a formatted message. field is the dotted path of
// the invalid JSON field, or the name of the invalid header or subject token. Unless it is empty,
// it is stored in Details["field"], truncated if it is too long.
func Invalid(field, format string, args ...any) *Error {
	e := Errorf(InvalidRequest, format, args...)
	if len(field) > maxFieldLen+len("…") {
		field = strings.ToValidUTF8(field[:maxFieldLen], "") + "…"
	}
	if field != "" {
		e.With("field", field)
	}
	return e
}

// With sets Details[name] to value and returns e.
func (e *Error) With(name string, value any) *Error {
	if e.Details == nil {
		e.Details = map[string]any{}
	}
	e.Details[name] = value
	return e
}

// Because sets the underlying cause and returns e. The cause is logged, but never sent to the
// caller.
func (e *Error) Because(cause error) *Error {
	e.cause = cause
	return e
}

// WithStatus sets the HTTP-like status of an error whose code a custom function has defined, and
// returns e. It does not affect Muster's own codes.
func (e *Error) WithStatus(status int) *Error {
	if _, isOwn := codeInfos[e.Code]; !isOwn {
		e.status = status
	}
	return e
}

// Status returns the error's HTTP-like status. Unlike [Code.Status], it covers custom codes.
func (e *Error) Status() int {
	if e.status != 0 {
		return e.status
	}
	return e.Code.Status()
}

// Retryable reports whether the request may succeed if it is sent again unchanged. A custom code is
// retryable if its status is 503.
func (e *Error) Retryable() bool { return e.status == 503 || e.Code.Retryable() }

// Error returns the code, the message and, if there is one, the cause.
func (e *Error) Error() string {
	if e.cause != nil && e.cause.Error() != e.Message {
		return fmt.Sprintf("%s: %s: %v", e.Code, e.Message, e.cause)
	}
	return fmt.Sprintf("%s: %s", e.Code, e.Message)
}

// Unwrap returns the cause set by [Error.Because].
func (e *Error) Unwrap() error { return e.cause }

// Body returns the reply to send to the caller. Its Details are never nil.
func (e *Error) Body(requestID string) ErrorBody {
	details := e.Details
	if details == nil {
		details = map[string]any{}
	}
	return ErrorBody{e.Code, truncateMessage(e.Message), requestID, e.Status(), e.Retryable(), details}
}

// AsError returns the first [*Error] in err's chain. If there is none, it returns an [Internal]
// error with a generic message and err as the cause, so that err's text is not sent to the caller.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return Errorf(Internal, "internal error; search the server's log for this request_id").Because(err)
}

// truncateMessage shortens s to at most maxMessageLen bytes, without splitting a UTF-8 character.
func truncateMessage(s string) string {
	if len(s) <= maxMessageLen {
		return s
	}
	n := maxMessageLen - len("…")
	for n > 0 && s[n]&0xC0 == 0x80 { // s[n] is a UTF-8 continuation byte
		n--
	}
	return s[:n] + "…"
}

// ErrSilent means that a request got no reply: there was no responder, or the caller's context
// ended first. The request may or may not have been executed.
var ErrSilent = errors.New("no reply")
