package acceptance

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// changeRequest is a request to an op that changes state. path is its subject without "muster.".
type changeRequest struct{ path, body string }

// everyChange returns requests that succeed in this order, followed by one for each other op that
// changes state.
func everyChange() []changeRequest {
	digest, app := digestOf([]byte("x")), `{"select":{"role":"web"},"config":{"command":["true"]}}`
	all := []changeRequest{
		{"declare.create.h1.a", stateBody("up")},
		{"declare.set.h1.a", `{"state":"up","config":{"command":["true"]}}`},
		{"declare.apply.h1", `{"agents":{"b":{"state":"up"}}}`},
		{"declare.restart.h1.a", ""},
		{"declare.undo.h1", `{"to_revision":2}`},
		{"declare.label.h1", `{"labels":{"zone":"b"}}`},
		{"secret.set.db", "value"},
		{"rollout.start.r", `{"hives":["h1"],"agents":{"c":{"state":"up","config":{"env":{"A":{"secret":"db"}}}}}}`},
		{"rollout.pause.r", ""},
		{"rollout.resume.r", ""},
		{"rollout.cancel.r", ""},
		{"rollout.remove.r", ""},
		{"declare.remove.h1", `{"confirm":"h1","force":true}`},
		{"secret.remove.db", ""},
		{"file.begin." + digest, `{"size":1}`},
		{"file.put." + digest + ".0", "x"},
		{"file.remove." + digest, ""},
		{"app.apply.web", app},
		{"app.restart.web", ""},
		{"app.remove.web", ""},
		{"resolve.define.fixed", `{"static":{"one":"127.0.0.1:80"}}`},
		{"resolve.remove.fixed", ""},
		{"resolve.register.db.one", `{"address":"127.0.0.1:80"}`},
		{"join.start.r1", joinBody("172.20.15.22", serials(3)...)},
		{"join.reset.r1", `{"confirm":"r1","force":true}`},
	}
	for _, fn := range builtin.Values() {
		for _, op := range fn.Ops {
			prefix := fn.Name + "." + op.Name
			if onlyOnNodes.MatchString("muster." + prefix + ".") {
				continue
			}
			if op.Changes && !slices.ContainsFunc(all, func(c changeRequest) bool { return strings.HasPrefix(c.path, prefix+".") }) {
				all = append(all, changeRequest{path: prefix + strings.Repeat(".other", len(op.IDs))})
			}
		}
	}
	return all
}

// outcome sends the request, and returns the outcome of its error, or "" if it succeeds.
func (c changeRequest) outcome(t *testing.T, nc *nats.Conn, headers ...string) string {
	t.Helper()
	msg := nats.NewMsg("muster." + c.path)
	msg.Data = []byte(c.body)
	for pair := range slices.Chunk(append(headers, wire.HeaderTimeout, "3s"), 2) {
		msg.Header.Set(pair[0], pair[1])
	}
	reply, err := nc.RequestMsg(msg, startLimit)
	if err != nil {
		t.Fatalf("%s: %v", c.path, err)
	} else if reply.Header.Get(wire.HeaderErrorCode) == "" {
		return ""
	}
	t.Logf("%s: %s", c.path, reply.Data)
	for _, outcome := range []string{wire.NotApplied, wire.Recorded, wire.Unknown} {
		if bytes.Contains(reply.Data, fmt.Appendf(nil, `"outcome":%q`, outcome)) {
			return outcome
		}
	}
	t.Errorf("%s: the error has no outcome", c.path)
	return "none"
}

func TestOutcome_OfEveryChange(t *testing.T) {
	tier.Slow(t)
	t.Run("a refusal or an outage applies nothing", func(t *testing.T) {
		natstest.FakeTime(t, func(t *testing.T) {
			s := natstest.Start(t)
			serveProcess(t, s.URL())
			nc := natstest.Connect(t, s.URL())
			for _, c := range everyChange() {
				if got := c.outcome(t, nc, "Muster-Api-Version", "3", wire.HeaderRequestID, "id"); got != wire.NotApplied {
					t.Errorf("%s was refused with the outcome %q", c.path, got)
				}
			}
			s.DisableJetStream()
			time.Sleep(10 * time.Second)
			for _, c := range everyChange() {
				if got := c.outcome(t, nc); got != wire.NotApplied {
					t.Errorf("%s has the outcome %q without JetStream", c.path, got)
				}
			}
		})
	})
	t.Run("a write whose acknowledgement is lost may be applied", func(t *testing.T) {
		natstest.FakeTime(t, func(t *testing.T) {
			s := natstest.Start(t)
			line := natstest.StartProxy(t, s.URL())
			serveProcess(t, line.URL())
			nc, lost := natstest.Connect(t, s.URL()), 0
			for _, c := range everyChange() {
				var wrote atomic.Bool
				sent := time.Now()
				line.OnClientBytes(func(b []byte) { // fake time does not advance until the request blocks
					if bytes.Contains(b, []byte("PUB $KV.")) && time.Now().Equal(sent) {
						wrote.Store(true)
						line.DropToClient(true)
					}
				})
				if got := c.outcome(t, nc); wrote.Load() && got == wire.NotApplied {
					t.Errorf("%s was written, and has the outcome %s", c.path, got)
				} else if got == wire.Unknown {
					lost++
				}
				line.OnClientBytes(nil)
				line.DropToClient(false)
				time.Sleep(10*time.Second + time.Microsecond) // no timer of the replica ends together with this one
				c.outcome(t, nc)                              // finishes it, for the requests that follow
				time.Sleep(time.Second + time.Microsecond)
			}
			if lost < 20 {
				t.Errorf("only %d requests lost an acknowledgement", lost)
			}
		})
	})
	t.Run("a late retry does not deny its first attempt", func(t *testing.T) {
		natstest.FakeTime(t, func(t *testing.T) {
			s := natstest.Start(t)
			serveProcess(t, s.URL())
			nc := natstest.Connect(t, s.URL())
			var applied []changeRequest
			for _, c := range everyChange() {
				if c.outcome(t, nc, wire.HeaderRequestID, "id") == "" {
					applied = append(applied, c)
				}
				time.Sleep(time.Second)
			}
			for _, c := range slices.Backward(applied) {
				if c.outcome(t, nc, wire.HeaderRequestID, "id") == wire.NotApplied {
					t.Errorf("%s was applied, and its retry has the outcome %s", c.path, wire.NotApplied)
				}
			}
		})
	})
}
