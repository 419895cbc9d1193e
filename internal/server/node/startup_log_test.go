package node

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestStartupLog_WarnsOnlyOfFaults(t *testing.T) {
	for _, c := range []struct {
		message         string
		starting, later bool // whether it is logged
	}{
		{"Waiting for routing to be established...", false, true},
		{"JetStream stream 'MUSTER > S' is not current: group node unhealthy", false, true},
		{"JetStream consumer 'MUSTER > S > C' is not current: consumer not found", false, true},
		{"JetStream is not current with the meta leader", false, true},
		{"JetStream stream 'MUSTER > S' is not current: stream write error: no space left on device", true, true},
		{"Error trying to connect to route (attempt 29): connection refused", false, false},
		{"Error trying to connect to route (attempt 30): connection refused", true, true},
		{"Error trying to connect to route (attempt 100): connection refused", true, true},
		{"127.0.0.1:1 - cid:5 - TLS handshake error: " + errStarting.Error(), false, false},
		{"127.0.0.1:1 - rid:5 - TLS route handshake error: certificate signed by unknown authority", true, true},
		{"Filestore [S] Recovering stream state from index errored: corrupt state file", true, true},
	} {
		for grace, want := range map[time.Duration]bool{time.Hour: c.starting, 0: c.later} {
			var out strings.Builder
			log := slog.New(startupHandler{slog.NewTextHandler(&out, nil), time.Now().Add(grace)}).With("with", "attributes")
			(&serverLogger{onError: func(string) {}, log: log}).Errorf("%v", errors.New(c.message))
			if (out.Len() > 0) != want {
				t.Errorf("%q with %v left to start: logged %q", c.message, grace, &out)
			}
		}
	}
}

func TestServerLogger_ClientTextIsNotAWriteError(t *testing.T) {
	l := &serverLogger{onError: func(string) {}, log: slog.New(slog.DiscardHandler), writeFailed: func(message string) { t.Errorf("reported %q", message) }}
	l.Errorf("%s - %s", "cid:5", "Critical write error")
}
