package runtime

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/release"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestLevel_GatesOpsFieldsAndTriggers(t *testing.T) {
	type request struct {
		Old   int                   `json:"old,omitzero"`
		New   bool                  `json:"new,omitzero" muster_level:"5"`
		Parts map[string][]*request `json:"parts,omitzero"`
	}

	natstest.FakeTime(t, func(t *testing.T) {
		var handled atomic.Int64
		handle := func(context.Context, *Request[request]) (any, error) {
			handled.Add(1)
			return struct{}{}, nil
		}

		url := natstest.Start(t).URL()
		nc := natstest.Connect(t, url)
		bus, service := serveOps(t, url,
			NewOp[request, struct{}](Op{Name: "old", Changes: true}, handle),
			NewOp[request, struct{}](Op{Name: "new", Changes: true, Level: 5}, handle))
		defer stopServing(t, bus, service)

		expect := func(op, body, want string) {
			t.Helper()
			reply, err := nc.Request(wire.Subject("own", op), []byte(body), reconnectLimit)
			if err != nil {
				t.Fatal(err)
			}
			if got := reply.Header.Get(wire.HeaderError); !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("%s %s fails with %q, want %q", op, body, got, want)
			}
		}

		expect("old", `{"old":1,"new":false,"parts":{"a":[{"old":1}]}}`, "")
		expect("new", `{}`, "the op new needs level 5, but the level is not known yet")

		bus.Level().Set(release.State{Level: 4, Waiting: "node n2 is old"})
		expect("old", `{"new":true}`, "the field new needs level 5, but the level is 4 because node n2 is old")

		bus.Level().Set(release.State{Level: 4, Held: true})
		expect("old", `{"parts":{"a":[{},{"new":true}]}}`, release.LiftHoldCommand)

		natstest.Eventually(t, reconnectLimit, "triggers are consumed", func() bool { return service.triggers.Check().OK })
		header := nats.Header{"ce-specversion": {"1.0"}, "ce-id": {"1"}, "ce-source": {"/test"}, "ce-type": {"test"}, "ce-datacontenttype": {"application/json"}}
		trigger := &nats.Msg{Subject: wire.TriggerSubject("own", "new"), Header: header, Data: []byte("{}")}
		if _, err := nc.RequestMsg(trigger, reconnectLimit); err != nil {
			t.Fatal(err)
		}

		time.Sleep(2 * time.Second)
		if n := handled.Load(); n != 1 {
			t.Fatalf("%d requests were handled below the level, want 1", n)
		}

		bus.Level().Set(release.State{Level: 5})
		natstest.Eventually(t, reconnectLimit, "the trigger is applied", func() bool { return handled.Load() == 2 })
		expect("new", `{"new":true}`, "")

		bus.Level().Set(release.State{Level: release.Current + 1})
		expect("old", `{}`, "this muster supports only level")
	})
}
