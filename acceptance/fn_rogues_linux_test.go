package acceptance

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/ctxtime"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The definitions of the rogue functions, without their names.
const (
	loopingRogue = `ops: { run() { globalThis.cache ??= new Uint8Array(100 << 20).fill(1); for (;;); } }`
	schemaRogue  = `ops: { run: { run() {}, request: { properties: { v: { items: {
		anyOf: Array.from({ length: 250 }, (_, i) => ({ minimum: i })) } } } } } }`
	fanOutRogue = `ops: { run(c, r) { r.n = (r.n ?? 0) + 1; for (let i = 0; i < 10; i++) c.send("rogue0.run", {}, c.key + i) } }`
)

// TestRogues_SpareTheFleetAndOtherFunctions logs latencies, so it runs beside no other test.
func TestRogues_SpareTheFleetAndOtherFunctions(t *testing.T) {
	tier.Full(t)

	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint("loops,nodes=", size), func(t *testing.T) { checkBesideRogues(t, size, loopingRogue, true) })
		t.Run(fmt.Sprint("runaway,nodes=", size), func(t *testing.T) { checkBesideRogues(t, size, fanOutRogue, false) })
		t.Run(fmt.Sprint("fanout,nodes=", size), func(t *testing.T) { checkBesideRogues(t, size, fanOutRogue, true) })
	}
}

// rogueSite is a cluster with connections to each node.
type rogueSite struct {
	*serverCluster
	connections []*nats.Conn
	forRogues   []*nats.Conn // so that no probe queues behind their large requests
}

// checkBesideRogues gives each rogue five callers. Without hasCallers, the first rogue gets a single request.
func checkBesideRogues(t *testing.T, size int, firstRogue string, hasCallers bool) {
	var hanging atomic.Int64
	dead := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		hanging.Add(1)
		<-r.Context().Done()
	}))
	t.Cleanup(dead.Close) // after the nodes have ended

	s := rogueSite{serverCluster: startServerCluster(t, size)}
	operator := s.login("operator")
	for i := range size {
		s.connections = append(s.connections, s.connect(operator, s.onlyNode(i)))
		s.forRogues = append(s.forRogues, s.connect(operator, s.onlyNode(i)))
	}
	nc := s.connections[0]

	mustRequest(t, nc, "muster.declare.create.h1.a", stateBody("up")).mustSucceed(t)
	s.deploy("good", `ops: { add(c, r) { r.n = (r.n ?? 0) + 1; return r } }`)
	quiet := s.probe(3 * time.Second)

	rogues := slices.Concat([]string{firstRogue, schemaRogue, schemaRogue}, slices.Repeat([]string{loopingRogue}, 5))
	for i, source := range rogues {
		s.deploy(fmt.Sprint("rogue", i), source)
	}
	s.fillQuota()

	s.asAdmin("function", "grant", "fetcher", "--origins", dead.URL)
	s.deploy("fetcher", fmt.Sprintf(`origins: [%q], private: { got() {} },
		ops: { run(c) { for (let i = 0; i < 200; i++) c.fetch({ url: %[1]q }, "got") } }`, dead.URL))
	for i := range 6 {
		mustRequest(t, nc, fmt.Sprint("muster.fetcher.run.k", i), "").mustDecode(t, &struct{}{})
	}
	natstest.Eventually(t, clusterLimit, "fetches hang", func() bool { return hanging.Load() >= 100 })

	var load sync.WaitGroup
	defer load.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	for i, source := range rogues {
		if i == 0 && !hasCallers {
			mustRequest(t, nc, "muster.rogue0.run.k", "{}").mustDecode(t, &struct{}{})
			continue
		}

		body := "{}"
		if source == schemaRogue {
			body = `{"v":[` + strings.Repeat("1,", 130_000) + `1]}`
		}
		for caller := range 5 {
			load.Go(func() { s.keepCalling(ctx, fmt.Sprint("rogue", i), caller, body) })
		}
	}
	load.Go(func() { s.keepCalling(ctx, "full", 0, "{}") })
	for _, node := range s.nodes {
		metrics := series(t, node)
		load.Go(func() { watchBudget(ctx, t, node.cmd.Process.Pid, metrics) })
	}

	for subject, p50 := range s.probe(16 * time.Second) {
		t.Logf("%s: p50 %v quiet and %v beside the rogues, ratio %.1f", subject, quiet[subject], p50, float64(p50)/float64(quiet[subject]))
	}
}

func (s rogueSite) deploy(name, fields string) {
	s.asAdmin("function", "deploy", s.writeFile("index.js", fmt.Sprintf("export default { name: %q, %s }", name, fields)))
}

// fillQuota deploys the function "full", and adds records until it refuses them.
func (s rogueSite) fillQuota() {
	s.deploy("full", `ops: { run(c, r) { r.text = "x".repeat(200000) } }`)
	s.asAdmin("function", "quota", "full", "5MB")

	key := 0
	natstest.Eventually(s.t, clusterLimit, "the quota is full", func() bool {
		key++
		r, err := tryRequest(s.connections[0], clusterLimit, fmt.Sprint("muster.full.run.k", key), "")
		return err == nil && r.failure != nil && strings.Contains(r.failure.Message, "quota")
	})
}

// keepCalling uses a new key each time, because a node remembers which request has just looped.
func (s rogueSite) keepCalling(ctx context.Context, function string, caller int, body string) {
	nc := s.forRogues[caller%len(s.forRogues)]

	for n := 0; ctxtime.Sleep(ctx, 100*time.Millisecond); n++ {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, _ = nc.RequestWithContext(attempt, wire.Subject(function, "run", fmt.Sprint("c", caller, "-", n, "-")), []byte(body)) // most fail
		cancel()
	}
}

// probe calls declare.set and the well-behaved function through each node in turn, without retries. It
// returns their median latencies.
func (s rogueSite) probe(duration time.Duration) map[string]time.Duration {
	latencies := map[string][]time.Duration{}

	for n, end := 0, time.Now().Add(duration); time.Now().Before(end); n++ {
		state := []string{"paused", "up"}[n%2]
		for subject, body := range map[string]string{"muster.declare.set.h1.a": stateBody(state), "muster.good.add.k": ""} {
			began := time.Now()
			r, err := tryRequest(s.connections[n%len(s.connections)], clusterLimit, subject, body)
			if err != nil || r.failure != nil {
				s.t.Fatalf("%s: %s, %v", subject, r.raw, err)
			}

			latencies[subject] = append(latencies[subject], time.Since(began))
			time.Sleep(10 * time.Millisecond)
		}
	}

	medians := map[string]time.Duration{}
	for subject, all := range latencies {
		slices.Sort(all)
		s.t.Logf("%s: %d calls, p10 %v, p90 %v, slowest %v", subject, len(all), all[len(all)/10], all[len(all)*9/10], all[len(all)-1])
		medians[subject] = all[len(all)/2].Round(10 * time.Microsecond)
	}

	return medians
}

// watchBudget compares what the kernel says of a node's children with the limits in the node's metrics.
func watchBudget(ctx context.Context, t *testing.T, pid int, metrics map[string]string) {
	limit := func(resource string) int {
		value, err := strconv.ParseFloat(metrics[`muster_budget_limit{resource="`+resource+`"}`], 64)
		if err != nil {
			t.Errorf("the limit of %s: %v", resource, err)
		}
		return int(value)
	}

	var peakChildren, peakMemory, peakOwn int
	for ctxtime.Sleep(ctx, 250*time.Millisecond) {
		children, memory := 0, 0
		all, _ := filepath.Glob("/proc/[0-9]*/status")
		for _, path := range all {
			status, _ := os.ReadFile(path) // the process may have ended
			switch pid {
			case procStatusField(status, "PPid"):
				children++
				memory += procStatusField(status, "RssAnon") << 10
			case procStatusField(status, "Pid"):
				peakOwn = max(peakOwn, procStatusField(status, "RssAnon")<<10)
			}
		}
		peakChildren = max(peakChildren, children)
		peakMemory = max(peakMemory, memory)
	}

	const functions = 11
	maxChildren := min(functions+limit("extra_processes"), limit("processes"))
	t.Logf("a node has had %d of %d processes, with %d of %d MiB, and %d MiB itself",
		peakChildren, maxChildren, peakMemory>>20, limit("memory_bytes")>>20, peakOwn>>20)

	if peakChildren > maxChildren || peakMemory > limit("memory_bytes") {
		t.Error("the node has exceeded its budget")
	}
}

// procStatusField returns a number from /proc/PID/status, or 0.
func procStatusField(status []byte, name string) (n int) {
	_, rest, _ := strings.Cut(string(status), "\n"+name+":")
	_, _ = fmt.Sscan(rest, &n)

	return n
}
