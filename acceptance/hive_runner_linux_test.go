package acceptance

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// host is hive h1 with a runner, and a replica.
type host struct {
	t     testing.TB
	node  *natstest.Node
	nc    *nats.Conn
	store string
	args  []string
	hive  *program
}

func startHost(t testing.TB, flags ...string) *host {
	t.Helper()
	h := &host{t: t, node: natstest.Start(t), store: t.TempDir()}
	t.Cleanup(func() { h.killAgents("") })
	serveProcess(t, h.node.URL(), "declare", "resolve")
	h.nc = natstest.Connect(t, h.node.URL())
	h.args = append([]string{"hive", "--name", "h1", "--run", "--store", h.store}, flags...)
	h.startHive(h.node.URL())
	return h
}

func (h *host) startHive(url string) { h.hive = launch(h.t, append(h.args, "--nats", url)...) }

func (h *host) stopHive(signal syscall.Signal) {
	h.hive.signal(signal)
	h.hive.waitExit(startLimit)
}

// pids lists the sleep processes in an agent's directory, or in any agent's for "".
func (h *host) pids(agent string) (pids []int) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, p := range all {
		if dir, _ := os.Readlink(p + "/cwd"); strings.HasPrefix(dir, h.store+"/agents/"+agent) {
			if name, _ := os.ReadFile(p + "/comm"); string(name) == "sleep\n" {
				pid, _ := strconv.Atoi(filepath.Base(p))
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

func (h *host) killAgents(agent string) {
	for _, pid := range h.pids(agent) {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// waitNewProcess waits until an agent has exactly one process, other than former, and returns its
// pid.
func (h *host) waitNewProcess(agent string, former int) int {
	h.t.Helper()
	var pids []int
	natstest.Eventually(h.t, startLimit, agent+" has one new process", func() bool {
		pids = h.pids(agent)
		return len(pids) == 1 && pids[0] != former
	})
	return pids[0]
}

func (h *host) declare(subject, body string) {
	h.t.Helper()
	mustRequest(h.t, h.nc, "muster.declare."+subject, body).mustSucceed(h.t)
}

func (h *host) waitStatus(what string, matches func(wire.HiveStatus) bool) (s wire.HiveStatus) {
	h.t.Helper()
	natstest.Eventually(h.t, 2*startLimit, what, func() bool {
		a, err := tryRequest(h.nc, 5*time.Second, "muster.declare.status.h1", "")
		if s = (wire.HiveStatus{}); err != nil || a.failure != nil {
			return false
		}
		a.mustDecode(h.t, &s)
		return matches(s)
	})
	return s
}

// waitInSync waits for a report newer than after that shows agent a in sync, with the given number
// of restarts.
func (h *host) waitInSync(after time.Time, restarts int) wire.AgentStatus {
	h.t.Helper()
	return h.waitStatus(fmt.Sprint("a is in sync, restarts: ", restarts), func(s wire.HiveStatus) bool {
		return s.InSync && s.Agents["a"].Restarts == restarts && s.ReportedAt.After(after) && s.Problem == ""
	}).Agents["a"]
}

func (p *program) waitLog(text string) {
	p.t.Helper()
	natstest.Eventually(p.t, startLimit, "the log contains "+text, func() bool { return strings.Contains(p.err.String(), text) })
}

func sleeper(fields string) string {
	return `{"state":"up","config":{"command":["sleep","600"]` + fields + `}}`
}

func TestRunner_KillTheAgentTheHiveAndBoth(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h, began := startHost(t), time.Now()
	h.declare("set.h1.a", sleeper(""))
	h.waitInSync(began, 0)
	first := h.waitNewProcess("a", 0)
	if second := launch(t, append(h.args, "--nats", h.node.URL())...); second.waitExit(startLimit) == 0 || !strings.Contains(second.err.String(), "locked by another hive") {
		t.Errorf("a second hive on the store printed %s", second.err)
	}

	h.killAgents("a")
	second, before := h.waitNewProcess("a", first), h.waitInSync(began, 1)

	h.stopHive(syscall.SIGKILL)
	began = time.Now()
	h.startHive(h.node.URL())
	if after := h.waitInSync(began, 1); h.waitNewProcess("a", 0) != second || !after.Since.Equal(*before.Since) || after.ObservedAt.Before(began) {
		t.Errorf("under the next hive the agent is %+v, was %+v", after.Observed, before.Observed)
	}

	h.stopHive(syscall.SIGKILL)
	h.killAgents("a")
	natstest.Eventually(t, startLimit, "the agent is dead", func() bool { return h.pids("a") == nil })
	h.startHive(h.node.URL())
	third := h.waitNewProcess("a", second)
	h.waitInSync(began, 2)

	h.stopHive(syscall.SIGTERM)
	data := h.store + "/agents/a/data"
	if err := os.WriteFile(data, []byte("old"), 0o600); err != nil || h.waitNewProcess("a", 0) != third {
		t.Fatalf("the agent did not outlive its hive: %v", err)
	}
	h.declare("set.h1.a", stateBody("destroyed"))
	h.declare("create.h1.a", sleeper(""))
	h.startHive(h.node.URL())
	h.waitNewProcess("a", third)
	if h.waitInSync(began, 0); len(readLines(t, data)) > 0 {
		t.Error("a new agent has the former one's data")
	}

	h.declare("set.h1.a", `{"state":"up","config":{"command":["sh","-c","echo no port; exit 3"]}}`)
	h.waitStatus("the exit status is shown", func(s wire.HiveStatus) bool { return !s.InSync && s.Agents["a"].Error == "exit status 3: no port" })
	h.declare("set.h1.a", sleeper("")) // while it is being restarted
	h.waitInSync(began, 0)
	h.waitNewProcess("a", 0)
}

func TestRunner_RebootWithoutNATS(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t, "--offline-start")
	h.declare("apply.h1", `{"agents":{"a":`+sleeper("")+`,"moved":`+sleeper("")+`}}`)
	h.waitInSync(time.Time{}, 0)
	a, moved := h.waitNewProcess("a", 0), h.waitNewProcess("moved", 0)
	h.stopHive(syscall.SIGKILL)
	h.killAgents("")
	openBucket(t, h.nc, wire.BucketWanted).put("h1", `{"agents":{"a":`+sleeper("")+`}}`)
	h.node.Stop()
	h.startHive(h.node.URL())
	a = h.waitNewProcess("a", a)
	h.waitNewProcess("moved", moved)
	h.hive.waitLog("age=")
	h.node.Up()
	h.waitStatus("the hive follows the server's declaration", func(s wire.HiveStatus) bool { return s.InSync && !s.FromStore && s.Undeclared == nil })
	if h.waitNewProcess("a", 0) != a || h.pids("moved") != nil {
		t.Errorf("a is %v and was %d, moved is %v", h.pids("a"), a, h.pids("moved"))
	}
}

func TestRunner_ForgetsOnlyWhatWasRemoved(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHost(t)
	h.declare("set.h1.a", sleeper(""))
	pid := h.waitNewProcess("a", 0)
	marker := &nats.Msg{Subject: wire.KeySubject(wire.BucketWanted, "h1"), Header: nats.Header{wire.HeaderKVOperation: {wire.KVDelete}}}
	if _, err := h.nc.RequestMsg(marker, startLimit); err != nil {
		t.Fatal(err)
	}
	h.hive.waitLog("has no declaration")
	h.killAgents("a")
	h.waitNewProcess("a", pid)

	h.declare("set.h1.a", sleeper(""))
	h.declare("remove.h1", `{"confirm":"h1","force":true}`)
	natstest.Eventually(t, startLimit, "the store drops the agent", func() bool { return strings.Contains(readLines(t, h.store+"/declaration.json")[0], `"record":""`) })
	h.stopHive(syscall.SIGKILL)
	h.declare("set.h1.b", stateBody("up"))
	h.startHive(h.node.URL())
	h.waitStatus("a runs undeclared, and b is not checked", func(s wire.HiveStatus) bool {
		return s.InSync && slices.Equal(s.Undeclared, []string{"a"}) && s.Agents["b"].ObservedAt == nil
	})
	h.killAgents("a")
	h.waitStatus("a is gone", func(s wire.HiveStatus) bool { return s.Undeclared == nil })
}

func TestRunner_AgentIsABackendWhileItsCheckPasses(t *testing.T) {
	t.Parallel()
	h := startHost(t, "--look-every", "100ms")
	found := func(want bool) {
		t.Helper()
		natstest.Eventually(t, startLimit, fmt.Sprint("h1-a is found: ", want), func() bool {
			return strings.Contains(string(mustRequest(t, h.nc, "muster.resolve.lookup.web", "").raw), `"h1-a","address":"10.0.0.5:80"`) == want
		})
	}
	const service = `,"service":{"name":"web","address":"10.0.0.5:80"}`
	h.declare("set.h1.a", sleeper(service+`,"check":{"command":["test","!","-e","ill"]}`))
	found(true)
	pid := h.waitNewProcess("a", 0)
	if err := os.WriteFile(h.store+"/agents/a/ill", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	found(false)
	pid = h.waitNewProcess("a", pid)
	h.declare("set.h1.a", sleeper(service))
	found(true)
	h.stopHive(syscall.SIGTERM)
	found(true)
	h.declare("set.h1.a", stateBody("paused"))
	h.startHive(h.node.URL())
	if found(false); h.waitNewProcess("a", 0) != pid {
		t.Error("the agent was restarted")
	}

	mustRequest(t, h.nc, "muster.resolve.register.web.h1-b", `{"address":"10.0.0.6:80","ttl":"1h"}`).mustSucceed(t)
	for _, c := range [][2]string{{"b", service}, {strings.Repeat("c", 64), service}, {"d", `,"service":"web"`}} {
		h.declare("set.h1."+c[0], sleeper(c[1]))
		s := h.waitStatus(c[0]+" has an error", func(s wire.HiveStatus) bool { return s.Agents[c[0]].Reported == wire.Up && s.Agents[c[0]].Error != "" })
		t.Log(s.Agents[c[0]].Error)
	}
}

func TestHive_FailedCheckRerunsTheHookAndDuplicatesAreReported(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHookHive(t, `echo $MUSTER_STATE $(cat) >is`)
	h.kill()
	h.args = append(h.args, "--look-every", "100ms", "--check", `test "$(cat `+h.dir+`/is)" = "$MUSTER_STATE $(cat)"`)
	h.restart()
	h.set("set", "a", "paused")
	h.waitInSync()
	h.touch("is")
	natstest.Eventually(t, startLimit, "the hook is run again", func() bool {
		s := h.status()
		return s.InSync && s.Agents["a"].Restarts == 1 && s.Agents["a"].ObservedAt != nil && s.Problem == ""
	})
	launch(t, h.args...).waitLog("duplicate hive")
	h.hive.waitLog("duplicate hive")
	natstest.Eventually(t, startLimit, "status reports the duplicate", func() bool { return strings.Contains(h.status().Problem, "duplicate hive") })
}

// muster up runs configs only with --run, as docs/hives.md shows, and leaves no process behind.
func TestUp_RunsAgents(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	store := t.TempDir()
	h := &host{t: t, store: store + "/hives/h1"}
	t.Cleanup(func() { h.killAgents("") })
	up := func(flags ...string) (url string) {
		h.hive = launch(t, append([]string{"up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--sleds", "0", "--store", store}, flags...)...)
		url, _ = h.hive.waitReady()
		h.nc = natstest.Connect(t, url)
		return url
	}
	url := up("--run")
	for _, s := range readDocCommands(t, "../docs/hives.md") {
		natstest.Eventually(t, startLimit, s.command+" prints "+s.output, func() bool { return runDocCommand(t, s.command, url) == s.output })
	}
	h.declare("set.h1.a", sleeper(""))
	pid := h.waitNewProcess("a", 0)
	h.declare("set.h1.a", `{"config":{"version":2}}`)
	h.waitStatus("the config is rejected", func(s wire.HiveStatus) bool { return strings.Contains(s.Agents["a"].Error, `no "command"`) })
	if h.waitNewProcess("a", 0) != pid {
		t.Error("the demo program replaced the agent")
	}
	h.declare("set.h1.a", sleeper(""))
	h.nc.Close()
	if h.stopHive(syscall.SIGTERM); h.pids("a") != nil {
		t.Error("an agent outlives muster up")
	}

	up()
	natstest.Eventually(t, startLimit, "the demo program runs instead", func() bool { return len(readLines(t, h.store+"/agents/a/pid")) > 0 })
	h.waitStatus("the command is not reported as running", func(s wire.HiveStatus) bool { return strings.Contains(s.Agents["a"].Error, "--run") })
	h.stopHive(syscall.SIGKILL)
	natstest.Eventually(t, startLimit, "the agent exits with muster up", func() bool {
		_, err := os.Readlink("/proc/" + readLines(t, h.store+"/agents/a/pid")[0] + "/cwd")
		return err != nil
	})
}

// BenchmarkRunner_Replace measures the time from a kill until status shows the new process in sync.
func BenchmarkRunner_Replace(b *testing.B) {
	h := startHost(b)
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		h.declare("set.h1.a", sleeper(fmt.Sprintf(`,"n":%d`, i)))
		h.waitInSync(time.Time{}, 0)
		b.StartTimer()
		h.killAgents("a")
		h.waitInSync(time.Time{}, 1)
	}
}

// BenchmarkRunner_Check measures the share of a core that a hive with 500 agents uses.
func BenchmarkRunner_Check(b *testing.B) {
	web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer web.Close()
	h := startHost(b)
	for b.Loop() {
		for unit, check := range map[string]string{"%core": "", "%core-http": `,"check":{"http":"` + web.URL + `"}`} {
			agents := []string{`"a":` + sleeper(check)}
			for i := range 499 {
				agents = append(agents, fmt.Sprintf(`"a%d":%s`, i, sleeper(check)))
			}
			h.declare("apply.h1", `{"agents":{`+strings.Join(agents, ",")+`}}`)
			h.waitInSync(time.Time{}, 0)
			b.ReportMetric(cpuUse(b, h.hive)[0], unit)
		}
	}
}

// cpuUse watches the programs for 20 s, and returns the CPU use of each in percent of a core.
func cpuUse(b *testing.B, programs ...*program) []float64 {
	const seconds = 20
	use := make([]float64, len(programs))
	addTicks := func(sign float64) { // hundredths of a second
		for i, p := range programs {
			for _, field := range strings.Fields(readLines(b, fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))[0])[13:15] {
				n, _ := strconv.ParseFloat(field, 64)
				use[i] += sign * n / seconds
			}
		}
	}
	addTicks(-1)
	<-time.After(seconds * time.Second)
	addTicks(1)
	return use
}
