package caller

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/wire"
)

func TestOutcome(t *testing.T) {
	failed := func(code wire.Code) *nats.Msg {
		body, err := json.Marshal(wire.Errorf(code, "so it is").Body("id"))
		if err != nil {
			t.Fatal(err)
		}
		return &nats.Msg{Data: body}
	}
	want := map[int]int{400: cli.Refused, 403: cli.Refused, 404: cli.Refused, 409: cli.Conflict, 410: cli.Refused, 413: cli.Refused,
		500: cli.Fault, 503: cli.Unavailable, 504: cli.Unavailable}
	for code, status := range wire.Codes() {
		exitCode, known := want[status]
		if !known {
			t.Errorf("status %d of %s is not in this test", status, code)
		}
		bare := failed(code) // a bridge may have dropped the headers
		full := failed(code)
		full.Header = nats.Header{wire.HeaderErrorCode: {strconv.Itoa(status)}}
		for how, msg := range map[string]*nats.Msg{"by body": bare, "by header": full} {
			if got := exitOf(replyError(msg)); got != exitCode {
				t.Errorf("%s %s: exit %d, want %d", code, how, got, exitCode)
			}
		}
	}
	for _, body := range []string{`{}`, `{"hive":"h1"}`, `{"error_code":""}`, `pong`, ``, `[1]`} {
		if err := replyError(&nats.Msg{Data: []byte(body)}); err != nil {
			t.Errorf("reply %q: %v, want success", body, err)
		}
	}
	if err := replyError(&nats.Msg{Data: []byte(`{"stream":"MUSTER_TRIGGERS","seq":7}`)}); err != nil {
		t.Errorf("an accepted trigger: %v", err)
	}
	if err := replyError(&nats.Msg{Data: []byte(`{"stream":"THEIRS","seq":7}`)}); exitOf(err) != cli.Fault || !strings.Contains(err.Error(), "THEIRS") {
		t.Errorf("a request that a stream intercepted: %v", err)
	}
	for body, want := range map[string]int{
		`{"error":{"code":503,"err_code":10023,"description":"insufficient resources"},"stream":"MUSTER_TRIGGERS","seq":0}`: cli.Unavailable,
		`{"error":{"code":400,"err_code":10054,"description":"message size exceeds maximum allowed"},"seq":0}`:              cli.Refused,
	} {
		if got := exitOf(replyError(&nats.Msg{Data: []byte(body)})); got != want {
			t.Errorf("a rejected trigger: exit %d, want %d: %s", got, want, body)
		}
	}
	odd := &nats.Msg{Header: nats.Header{wire.HeaderErrorCode: {"302"}}}
	if got := exitOf(replyError(odd)); got != cli.Fault {
		t.Errorf("an unknown error: exit %d, want %d", got, cli.Fault)
	}
}

func exitOf(err error) int {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e.Code
	}
	return cli.OK
}
