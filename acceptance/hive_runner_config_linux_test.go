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

func (h *host) waitBackend(address string, want bool) {
	h.t.Helper()
	natstest.Eventually(h.t, startLimit, fmt.Sprintf("%s is a backend: %t", address, want), func() bool {
		return strings.Contains(string(mustRequest(h.t, h.nc, "muster.resolve.lookup.web", "").raw), `"`+address+`"`) == want
	})
}

func TestRunner_LastAcceptedConfigSurvivesAReboot(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t)
	h.declare("set.h1.a", sleeper(`,"service":{"name":"web","address":":80","drain":"0s"}`))
	h.waitBackend("127.0.0.1:80", true)
	pid := h.waitNewProcess("a", 0)
	h.declare("set.h1.a", `{"state":"up","config":{"comand":["sleep","600"]}}`)
	h.waitStatus("the typo is reported", func(s wire.HiveStatus) bool { return !s.InSync && strings.Contains(s.Agents["a"].Error, "comand") })
	if h.waitNewProcess("a", 0) != pid {
		t.Error("the typo restarted the agent")
	}

	h.stopHive(syscall.SIGKILL)
	h.killAgents("a")
	h.args = append(h.args, "--address", "127.0.0.9")
	h.startHive(h.node.URL())
	pid = h.waitNewProcess("a", pid)
	h.waitBackend("127.0.0.9:80", true)
	if env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)); !strings.Contains(string(env), "MUSTER_ADDRESS=127.0.0.9\x00") {
		t.Errorf("the agent does not get the hive's address: %v", err)
	}

	h.declare("set.h1.a", `{"state":"up","config":{}}`)
	if h.waitInSync(time.Time{}, 0); h.pids("a") != nil {
		t.Error("removing the config does not stop the process")
	}
}

func TestRunner_DrainsBeforeItStops(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t)
	serve := func(drain string) {
		h.declare("set.h1.a", sleeper(`,"service":{"name":"web","address":":80","drain":"`+drain+`"}`))
		h.waitInSync(time.Time{}, 0)
		h.waitBackend("127.0.0.1:80", true)
	}
	serve("10m")
	pid := h.waitNewProcess("a", 0)
	h.declare("set.h1.a", stateBody("offline"))
	h.waitBackend("127.0.0.1:80", false)
	if serve("300ms"); h.waitNewProcess("a", 0) != pid {
		t.Error("the agent was stopped during its drain")
	}
	began := time.Now()
	h.declare("set.h1.a", stateBody("offline"))
	natstest.Eventually(t, startLimit, "the agent stops", func() bool { return h.pids("a") == nil })
	if took := time.Since(began); took < 300*time.Millisecond {
		t.Errorf("the agent stopped after %v", took)
	}
}

func TestRunner_CopiedRecordKeepsItsData(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t)
	bucket := openBucket(t, h.nc, wire.BucketWanted)
	for revision := uint64(0); revision < 5; {
		revision = bucket.put("h1", `{"agents":{"a":{"state":"up","replaces":3,"config":{"command":["sleep","600"]}}}}`)
		h.waitInSync(time.Time{}, 0)
	}
	pid, data := h.waitNewProcess("a", 0), h.store+"/agents/a/data"
	if err := os.WriteFile(data, []byte("precious\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	h.stopHive(syscall.SIGKILL)
	began := time.Now()
	h.startHive(h.node.URL())
	if h.waitInSync(began, 0); h.waitNewProcess("a", 0) != pid || len(readLines(t, data)) == 0 {
		t.Error("the restart of the hive destroyed the agent")
	}
}
