package acceptance

import (
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

// actAsCustomFunction sends the registry the requests of a custom function that starts and stops.
func actAsCustomFunction(t *testing.T, nc *nats.Conn) {
	t.Helper()
	mustRequest(t, nc, "muster.registry.report.demo", `{"replica":"r1","version":"1.0.0","new":true,"stopped":true}`).mustSucceed(t)
	mustRequest(t, nc, "muster.registry.events.demo.rack", `{"after":{}}`).mustSucceed(t)
	mustRequest(t, nc, "muster.registry.events.demo.demo", `{"timers_after":0}`).mustSucceed(t)
	mustRequest(t, nc, "muster.registry.events.demo.demo", `{"pending_after":0}`).mustSucceed(t)
	mustRequest(t, nc, "muster.registry.define.demo", `{"schemas":{"function":"demo"}}`).mustSucceed(t)
	if _, err := nc.Request("$KV.muster_fn_demo._work.a.1", []byte(`{"id":"1","queue":"demo","op":"add","keys":["k"],"body":{}}`), startLimit); err != nil {
		t.Fatal(err)
	}
	for _, fn := range builtin.Values() { // each op that takes sends must reply, here to a malformed body
		for _, op := range fn.Ops {
			if keys := slices.Repeat([]string{`"x"`}, len(op.IDs)); op.Triggerable() && len(keys) >= 1 && len(keys) <= 2 {
				send := `{"id":"1","keys":[` + strings.Join(keys, ",") + `],"body":"W10=","expires":"x"}`
				reply, err := nc.Request(custom.SendSubject("demo", fn.Name, op.Name), []byte(send), startLimit)
				if err != nil || !strings.Contains(string(reply.Data), "JSON object") {
					t.Fatalf("an awaited send to %s.%s: %v, %v", fn.Name, op.Name, reply, err)
				}
			}
		}
	}
}

// useRegistry lists, inspects and removes the function of actAsCustomFunction.
func useRegistry(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	var list wire.CustomFunctions
	if mustRequest(t, reader, "muster.registry.list", "").mustDecode(t, &list); len(list.Functions) != 1 || list.Functions[0].Replicas != 0 {
		t.Errorf("the registry lists %+v", list)
	}
	mustRequest(t, reader, "muster.registry.status.demo", "").mustDecode(t, &wire.FunctionStatus{})
	mustRequest(t, reader, "muster.registry.history.demo", "").mustDecode(t, &wire.FunctionHistory{})
	mustRequest(t, reader, "muster.registry.timers.demo", "").mustDecode(t, &wire.FunctionTimers{})
	if e := mustRequest(t, reader, "muster.registry.deployment.demo", "").mustFailWith(t, wire.InvalidRequest); !strings.Contains(e.Message, "muster function run") {
		t.Errorf("deployment on a NATS server of one's own: %s", e.Message)
	}
	mustRequest(t, operator, "muster.registry.quota.demo", `{"bytes":2000000}`).mustDecode(t, &wire.Quota{})
	natstest.Eventually(t, startLimit, "the level allows a pause", func() bool {
		return mustRequest(t, operator, "muster.registry.pause.demo", "").failure == nil
	})
	mustRequest(t, operator, "muster.registry.resume.demo", "").mustDecode(t, &wire.PauseChanged{})
	mustRequest(t, operator, "muster.registry.drop.demo", "").mustFailWith(t, wire.FunctionRunning)
	mustRequest(t, operator, "muster.registry.remove.demo", "", "Muster-Request-Id", "once").mustSucceed(t)
}

// useDeadLetters replays and discards the dead letters of useTriggers.
func useDeadLetters(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	natstest.Eventually(t, startLimit, "two triggers are dead", func() bool {
		var list wire.DeadLetters
		mustRequest(t, reader, "muster.registry.letters", "").mustDecode(t, &list)
		return len(list.Letters) >= 2
	})
	mustRequest(t, operator, "muster.registry.letter.1", "").mustDecode(t, &wire.DeadLetter{})
	mustRequest(t, operator, "muster.registry.replay.1", "").mustDecode(t, &wire.DeadLetterRemoved{})
	mustRequest(t, operator, "muster.registry.discard.2", "").mustDecode(t, &wire.DeadLetterRemoved{})
}
