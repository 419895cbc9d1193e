package acceptance

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Only 200 of the 5,000 agents have a process, because configs for all would not fit in a
// declaration.
func TestRunner_FiveThousandAgents(t *testing.T) {
	tier.Full(t)
	h := startHost(t)
	agents := []string{`"a":` + sleeper("")}
	for i := range 4999 {
		desired := stateBody("up")
		if i < 199 {
			desired = sleeper("")
		}
		agents = append(agents, fmt.Sprintf(`"n%d":%s`, i, desired))
	}
	h.declare("apply.h1", `{"agents":{`+strings.Join(agents, ",")+`}}`)
	h.waitInSync(time.Time{}, 0)
	h.stopHive(syscall.SIGKILL)
	t.Logf("the hive took %v of CPU", h.hive.cmd.ProcessState.UserTime()+h.hive.cmd.ProcessState.SystemTime())
	h.killAgents("a")
	h.startHive(h.node.URL())
	if h.waitInSync(time.Time{}, 1); len(h.pids("")) != 200 {
		t.Errorf("%d processes", len(h.pids("")))
	}
}

func TestRunner_CheckThatHangs(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	h := startHost(t, "--check-every", "200ms")
	h.declare("set.h1.a", sleeper(`,"check":{"command":["sh","-c","cd ..; test ! -e hang || exec sleep 60"]}`))
	h.waitInSync(time.Time{}, 0)
	pid, hang := h.waitNewProcess("a", 0), h.store+"/agents/hang"
	if err := os.WriteFile(hang, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	h.waitStatus("the check is inconclusive", func(s wire.HiveStatus) bool {
		return s.Agents["a"].Reported == wire.StateUnknown && strings.Contains(s.Agents["a"].Error, "timed out after 10s")
	})
	if err := os.Remove(hang); err != nil {
		t.Fatal(err)
	}
	if h.waitInSync(time.Time{}, 0); h.waitNewProcess("a", 0) != pid {
		t.Error("it was restarted")
	}
}

func TestRunner_StopEndsUnderTheNextHive(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	h := startHost(t)
	h.declare("set.h1.a", `{"state":"up","config":{"command":["sh","-c","trap '' TERM; exec sleep 600"]}}`)
	pid, began := h.waitNewProcess("a", 0), time.Now()
	h.declare("set.h1.a", stateBody("offline"))
	natstest.Eventually(t, startLimit, "the stop has begun", func() bool { return strings.Contains(readLines(t, h.store+"/notes/a.json")[0], "told") })
	h.stopHive(syscall.SIGKILL)
	h.declare("set.h1.a", stateBody("up"))
	h.startHive(h.node.URL())
	if h.waitInSync(began, 0); time.Since(began) < 10*time.Second {
		t.Errorf("in sync after %v", time.Since(began))
	}
	h.waitNewProcess("a", pid)
}

func TestRunner_DuplicateHiveWarningExpires(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	h := startHost(t)
	h.declare("set.h1.a", stateBody("up"))
	twin := launch(t, "hive", "--name", "h1", "--nats", h.node.URL())
	twin.waitLog("duplicate hive")
	h.hive.waitLog("duplicate hive")
	twin.signal(syscall.SIGKILL)
	natstest.Eventually(t, 2*startLimit, "the duplicate is no longer reported", func() bool { return strings.Contains(h.hive.err.String(), "has stopped reporting") })
	h.waitInSync(time.Now(), 0)
}
