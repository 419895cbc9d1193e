package events

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// Replaying skipped writes needs permission to read events. One lost reply must not count as a
// denial for the rest of the connection.
func TestCheckReadPermission_TimeoutIsNotADenial(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		proxy := natstest.StartProxy(t, natstest.Start(t).URL())
		l := link.New(slog.New(slog.DiscardHandler), func(bool) {})
		if err := l.Dial(t.Name(), link.URL(proxy.URL())); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close(t.Context()) })
		s := NewTracker(l, spec.Events, nil, nil)
		proxy.HoldToClient(func(m []byte) bool {
			return bytes.Contains(m, []byte(`"account"`)) && !bytes.HasPrefix(m, []byte("INFO"))
		})
		if s.checkReadPermission(t.Context()) || s.canRead.Load() {
			t.Fatal("the permission counts as checked without a reply")
		}
		proxy.HoldToClient(nil)
		natstest.Eventually(t, 30*time.Second, "the permission check succeeds", func() bool { return s.checkReadPermission(t.Context()) })
		if !s.canRead.Load() {
			t.Error("an unrestricted user may not read events")
		}
	})
}
