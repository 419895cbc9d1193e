package server

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"muster/wire"
)

// 2.12.0 rejects message ids in a batch, and older servers store its messages one by one.
func TestTooOld(t *testing.T) {
	for version, old := range map[string]bool{
		"": true, "2.10.29": true, "2.11.17": true, "2.12": true, "2.12.0": true, "2.12.0-RC.1": true, "1.99.99": true,
		"2.12.1": false, "2.12.1-RC.2": false, "2.12.15": false, "2.14.10": false, "2.15.3": false, "3.0.0": false, "2.13": false, "own": false,
	} {
		e := TooOld(version)
		if (e != nil) != old {
			t.Errorf("%q is too old: %v", version, e)
		}
		if e != nil && (e.Code != wire.Unavailable || e.Details["reason"] != wire.ServerTooOld || e.Details["needed_version"] != Needed || e.Details["server_version"] == "") {
			t.Errorf("%q: %v %v", version, e, e.Details)
		}
	}
}

// Errors that the server marks as temporary are transient, including codes that only later releases have.
func TestRejectionOf_TemporaryErrorsAreTransient(t *testing.T) {
	for _, e := range server.ApiErrors {
		r := RejectionOf(&jetstream.APIError{Code: e.Code, ErrorCode: jetstream.ErrorCode(e.ErrCode)})
		if busy := e.Code == 429 || e.Code == 503; busy && r != Transient && r != NoRoom {
			t.Errorf("%d %q: %v", e.ErrCode, e.Description, r)
		}
	}
	if r := RejectionOf(&jetstream.APIError{Code: 429, ErrorCode: 19999}); r != Transient {
		t.Errorf("an unknown code with status 429: %v", r)
	}
	if r := RejectionOf(&jetstream.APIError{Code: 400, ErrorCode: 10003}); r != Unexpected {
		t.Errorf("a bad request: %v", r)
	}
}
