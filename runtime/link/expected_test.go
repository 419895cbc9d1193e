package link

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
)

func TestExpectDenied_ConcurrentRequestsForOneSubject(t *testing.T) {
	var logged strings.Builder
	l := &Link{Log: slog.New(slog.NewTextHandler(&logged, nil)), denied: map[string]time.Time{}}
	violation := fmt.Errorf(`%w: Permissions Violation for Publish to "a.b"`, nats.ErrPermissionViolation)

	calls := 0
	first := l.ExpectDenied("a.b", func() { calls++ })
	second := l.ExpectDenied("a.b", func() { calls++ })
	l.onAsyncError(nil, nil, violation)
	first()
	second()
	l.onAsyncError(nil, nil, violation)

	if calls != 2 || logged.Len() > 0 {
		t.Errorf("%d callers have learned of it, and the log has %q", calls, &logged)
	}
}
