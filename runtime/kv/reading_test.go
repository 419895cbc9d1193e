package kv

import (
	"bytes"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/runtime/spec"
)

// Who may read events knows which changes made none, and writes them again. That the server's answer was lost once does not mean that
// this user may not, for as long as the link lasts.
func TestAskMayRead_NoAnswerIsNoRefusal(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		proxy := natstest.StartProxy(t, natstest.Start(t).URL())
		s := &Stream{account: accountOn(t, proxy.URL()), spec: spec.Events, readMu: make(requestLock, 1)}
		proxy.HoldToClient(func(m []byte) bool {
			return bytes.Contains(m, []byte(`"account"`)) && !bytes.HasPrefix(m, []byte("INFO"))
		})
		if s.askMayRead(t.Context()) || s.mayRead.Load() {
			t.Fatal("known without an answer")
		}
		proxy.HoldToClient(nil)
		natstest.Eventually(t, 30*time.Second, "an answer comes in time", func() bool { return s.askMayRead(t.Context()) })
		if !s.mayRead.Load() {
			t.Error("a user who may do everything may not read events")
		}
	})
}
