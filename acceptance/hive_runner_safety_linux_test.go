package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// waitAgent waits until the status of the agent "a" matches.
func (h *host) waitAgent(what string, matches func(wire.AgentStatus) bool) wire.AgentStatus {
	h.t.Helper()
	return h.waitStatus(what, func(s wire.HiveStatus) bool { return s.Agents["a"].Observed != nil && matches(s.Agents["a"]) }).Agents["a"]
}

func TestRunner_MissingProgramStopsNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h, program := startHost(t), filepath.Join(t.TempDir(), "sleep")
	h.declare("set.h1.a", sleeper(""))
	h.waitInSync(time.Time{}, 0)
	first := h.waitNewProcess("a", 0)
	h.declare("set.h1.a", `{"state":"up","config":{"command":["slep","9"]}}`)
	got := h.waitAgent("the typo is reported", func(a wire.AgentStatus) bool { return strings.Contains(a.Error, `"slep": not found`) })
	if got.Reported != wire.Up || h.waitNewProcess("a", 0) != first {
		t.Fatalf("the process was stopped: %+v", got)
	}

	h.declare("set.h1.a", fmt.Sprintf(`{"state":"paused","config":{"command":[%q,"600"]}}`, program))
	h.waitInSync(time.Time{}, 0)
	h.declare("set.h1.a", stateBody("up"))
	h.waitAgent("the missing program is reported", func(a wire.AgentStatus) bool { return strings.Contains(a.Error, "no such file") })
	if h.waitNewProcess("a", 0) != first {
		t.Fatal("the paused process was stopped")
	}
	if err := os.Symlink("/bin/sleep", program); err != nil {
		t.Fatal(err)
	}
	h.waitNewProcess("a", first)
	h.waitInSync(time.Time{}, 0)
}

func TestRunner_NewAddressRestartsItsBackends(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t, "--address", "127.0.0.2")
	h.declare("set.h1.a", sleeper(`,"service":{"name":"web","address":":80","drain":"0s"}`))
	h.declare("set.h1.b", sleeper(""))
	h.waitInSync(time.Time{}, 0)
	backend, other := h.waitNewProcess("a", 0), h.waitNewProcess("b", 0)
	withoutAddress := h.args[: len(h.args)-2 : len(h.args)-2]
	for _, c := range []struct {
		flags   []string
		address string
	}{{[]string{"--address", "127.0.0.3"}, "127.0.0.3"}, {nil, "127.0.0.1"}} {
		h.stopHive(syscall.SIGTERM)
		began := time.Now()
		h.args = append(withoutAddress, c.flags...)
		h.startHive(h.node.URL())
		h.waitInSync(began, 0)
		backend = h.waitNewProcess("a", backend)
		env, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", backend))
		if !strings.Contains(string(env), "MUSTER_ADDRESS="+c.address) || h.waitNewProcess("b", 0) != other {
			t.Errorf("%v: the backend has another address, or the other agent was restarted", c.flags)
		}
		natstest.Eventually(t, startLimit, "lookups give "+c.address, func() bool {
			return strings.Contains(string(mustRequest(t, h.nc, "muster.resolve.lookup.web", "").raw), c.address)
		})
	}
}

func TestRunner_ReportsCrashesAndKills(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t)
	h.declare("set.h1.a", `{"state":"up","config":{"command":["sh","-c","trap '' TERM; exec sleep 600"],"stop":{"timeout":"100ms"}}}`)
	first := h.waitNewProcess("a", 0)
	h.declare("set.h1.a", sleeper(""))
	h.waitNewProcess("a", first)
	h.waitInSync(time.Time{}, 0)
	h.hive.waitLog("killed with SIGKILL")
	h.killAgents("a")
	h.waitInSync(time.Time{}, 1)

	h.stopHive(syscall.SIGTERM)
	began := time.Now()
	h.startHive(h.node.URL())
	if a := h.waitInSync(began, 1); a.Crashes != 1 || !strings.Contains(a.LastExit, "SIGKILL") || !strings.Contains(a.Notice, "100ms after SIGTERM") {
		t.Errorf("after a restart of the hive: %+v", a.Observed)
	}
}

func TestApps_ReinstalledHiveReportsTheNewDirectory(t *testing.T) {
	t.Parallel()
	c := startAppCluster(t)
	createAgent(t, c.nc, "h1", "plain", pidWriter)
	createAgent(t, c.nc, "h1", "shipped", `{"command":["sleep","600"],"files":{"conf":{"text":"x"}}}`)
	noticed := func(want int) func(*wire.HiveStatus) bool {
		return func(s *wire.HiveStatus) bool {
			n := 0
			for _, a := range s.Agents {
				if a.Observed != nil && strings.Contains(a.Notice, "directory is new") {
					n++
				}
			}
			return s.InSync && n == want
		}
	}
	waitHive(t, c.nc, "h1", noticed(0))

	c.hive.signal(syscall.SIGKILL)
	c.hive.waitExit(startLimit)
	killAgentsIn(c.path("h1"))
	createAgent(t, c.nc, "h1", "added", pidWriter)
	c.asAdmin("user", "revoke", "hive:h1")
	c.startHive("reinstalled", "--token", c.asAdmin("user", "add", "hive:h1"))
	waitHive(t, c.nc, "h1", noticed(2))
}
