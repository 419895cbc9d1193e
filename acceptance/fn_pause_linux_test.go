package acceptance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// awaitFunction waits until a function's status satisfies want.
func awaitFunction(t *testing.T, nc *nats.Conn, function, what string, want func(*wire.FunctionStatus) bool) {
	t.Helper()
	var s *wire.FunctionStatus
	var err error
	defer func() {
		if t.Failed() {
			t.Logf("the last status: %+v, %v", s, err)
		}
	}()

	natstest.Eventually(t, clusterLimit, what, func() bool {
		<-time.After(200 * time.Millisecond)
		s, err = client.Registry(nc).Status(testContext(t), function)
		return err == nil && want(s)
	})
}

func isAtRest(s *wire.FunctionStatus) bool {
	return s.State == wire.FunctionHealthy && len(s.Waiting) == 0
}

func TestRestore_RepeatsNoPendingWorkAndItsReplayKeepsItsKeys(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	var mu sync.Mutex
	var requests []string
	api := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		requests = append(requests, r.URL.Path+" "+r.Header.Get("Idempotency-Key"))
	}))
	defer api.Close()
	takeRequests := func() []string {
		mu.Lock()
		defer mu.Unlock()
		taken := slices.Compact(slices.Sorted(slices.Values(requests)))
		requests = nil
		return taken
	}

	c := startServerCluster(t, 1)
	c.asAdmin("function", "grant", "shop", "--origins", api.URL)
	c.asAdmin("function", "deploy", c.writeFile("index.js", fmt.Sprintf(`export default {
		name: "shop", origins: [%[1]q],
		ops: {
			order(c) { c.fetch(%[1]q + "/charge", "got"); c.send("shop.ship", { to: "Oslo", boxes: 2 }, "k") },
			ship(c) { c.fetch(%[1]q + "/ship", "got") },
		},
		private: { got(c, r) { r.n = (r.n ?? 0) + 1 } },
	}`, api.URL)))
	operator := c.login("operator:alice")
	nc := c.connect(operator)
	awaitResults := func() {
		t.Helper()
		natstest.Eventually(t, clusterLimit, "both results are applied", func() bool {
			r, err := tryRequest(nc, time.Second, "muster.shop.view.k", "")
			return err == nil && strings.Contains(string(r.raw), `"n":2`)
		})
	}

	// A replica that starts after the pause is certain to know of it.
	c.must("function", "pause", "shop", "--context", operator)
	c.stop(0, syscall.SIGTERM)
	c.start(0).waitReady()
	nc = c.connect(operator)
	isPaused := func(s *wire.FunctionStatus) bool { return s.State == wire.FunctionPaused }
	awaitFunction(t, nc, "shop", "the pause outlasts a restart", isPaused)

	c.must("shop", "order", "k", "--context", operator)
	natstest.Eventually(t, clusterLimit, "the metrics count the pending keys", func() bool {
		_, metrics := c.nodes[0].get("/metrics")
		return strings.Contains(metrics, `muster_waiting_work{kind="fetches"} 1`) && strings.Contains(metrics, `muster_waiting_work{kind="sends"} 1`)
	})
	c.asAdmin("backup", c.path("backup"))
	c.must("function", "resume", "shop", "--context", operator)
	awaitResults()
	original := takeRequests()

	c.restoreBackup()
	nc = c.connect(operator)
	awaitFunction(t, nc, "shop", "the pause outlasts a restore", isPaused)
	c.must("function", "resume", "shop", "--context", operator)
	awaitFunction(t, nc, "shop", "the work is dead-lettered", func(s *wire.FunctionStatus) bool { return s.DeadLetters == 2 && len(s.Waiting) == 0 })
	if repeated := takeRequests(); len(repeated) > 0 {
		t.Errorf("the restore has repeated %q", repeated)
	}

	c.must("dead", "replay", "1", "--context", operator)
	c.must("dead", "replay", "2", "--context", operator)
	awaitResults()
	if replayed := takeRequests(); len(original) != 2 || strings.HasSuffix(original[0], " ") || !slices.Equal(replayed, original) {
		t.Errorf("the replay has requested %q, and the original %q", replayed, original)
	}
	if audit := c.asAdmin("user", "audit", "operator:alice"); !strings.Contains(audit, "registry.pause") {
		t.Errorf("the audit lacks the pause: %s", audit)
	}
}

func TestPause_DropEndsARunawayOnThreeNodes(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	c := startServerCluster(t, 3)
	c.asAdmin("function", "deploy", c.writeFile("index.js", `export default { name: "runaway", ops: {
		spread(c, r) {
			r.n = (r.n ?? 0) + 1;
			for (let i = 0; i < 10; i++) c.send("runaway.spread", {}, "k" + Math.floor(Math.random() * 1e9));
			c.setTimer("again", 0, "spread", {});
		},
	} }`))
	operator := c.login("operator")
	nc := c.connect(operator)
	runAway := func() {
		t.Helper()
		c.must("runaway", "spread", "root", "--context", operator)
		awaitFunction(t, nc, "runaway", "it has a backlog", func(s *wire.FunctionStatus) bool { return s.WaitingTriggers > 2000 })
	}

	runAway()
	c.refused(2, "confirm that with --yes", "function", "pause", "runaway", "--drop", "--context", operator)
	var dropped wire.Dropped
	output := c.must("function", "pause", "runaway", "--drop", "--yes", "--context", operator)
	if err := json.Unmarshal([]byte(output), &dropped); err != nil || dropped.Pending < 2000 || dropped.Timers == 0 {
		t.Errorf("%s, %v", output, err)
	}
	c.must("function", "resume", "runaway", "--context", operator)
	awaitFunction(t, nc, "runaway", "it is at rest", isAtRest)
	c.must("runaway", "view", "root", "--context", operator)

	// A removal of this much takes several requests.
	runAway()
	c.must("function", "remove", "runaway", "--timeout", "1m", "--context", operator)
	left, err := c.connect(c.admin(0)).Request(wire.APIMessageGet("KV_muster_fn_runaway"), []byte(`{"next_by_subj":"$KV.*._work.>"}`), startLimit)
	if err != nil || !strings.Contains(string(left.Data), "no message found") {
		t.Errorf("a pending key is left: %v, %v", left, err)
	}
}
