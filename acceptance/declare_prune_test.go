package acceptance

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// TestDeclare_LifeOfAHive follows a real hive from before its first declaration to its removal.
func TestDeclare_LifeOfAHive(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		serveProcess(t, url)
		b := newTriggerClient(t, url)
		declare := func(command, want string) {
			t.Helper()
			p := launch(t, strings.Fields("declare "+command+" --nats "+url)...)
			if code := p.waitExit(startLimit); code != 0 || !strings.Contains(strings.Join(strings.Fields(p.out.String()), ""), want) {
				t.Fatalf("declare %s: exit code %d, want %s in %s", command, code, want, p.out)
			}
		}
		hive := launch(t, "hive", "--name", "h1", "--nats", url, "--http", "127.0.0.1:0", "--on-change", "true")
		status := []string{"status", "--nats", url}
		waitStatusOutput(t, status, 0, "1 undeclared", "h1")

		declare("apply h1 --agents web=paused,job=destroyed,old=destroyed", `"changed":true`)
		b.event("declare.set.h1.web", "1", `{"patch":{"a":1}}`)
		b.waitDrained()
		declare(`set h1 web --patch {"b":2}`, `"web":{"state":"paused","config":{"a":1,"b":2}}`)
		waitStatusOutput(t, status, 0, "1 in sync")

		declare("apply silent --agents job=offline", `"changed":true`) // it keeps the rollout from finishing
		mustRequest(t, b.nc, "muster.rollout.start.r", `{"all":true,"agents":{"job":{"state":"up"}},"deadline":"1h"}`).mustDecode(t, &wire.RolloutStarted{})
		declare("prune h1", `"pruned":["old"],"kept":[{"agent":"job","reason":"rollout","rollout":"r"}]`)

		hive.signal(syscall.SIGKILL)
		hive.waitExit(startLimit)
		declare("set h1 web --state destroyed", `"changed":true`)
		<-time.After(wire.ReportStale) // remove requires the hive to be silent
		declare("remove h1 --confirm h1 --output table", "unconfirmedweb")
	})
}

// usePrune prunes an agent of hive h1. Once there are rollouts, this makes declare read them.
func usePrune(t *testing.T, operator *nats.Conn) {
	t.Helper()
	mustRequest(t, operator, "muster.declare.set.h1.job", stateBody("destroyed")).mustSucceed(t)
	natstest.Eventually(t, startLimit, "the destroyed agent is pruned", func() bool {
		var reply wire.Pruned
		mustRequest(t, operator, "muster.declare.prune.h1", "").mustDecode(t, &reply)
		return reply.Changed
	})
}
