package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// counterSource is a counter whose replies name its version. more adds to its definition.
func counterSource(name string, version int, more string) string {
	return fmt.Sprintf(`export default { name: %q, ops: { add(c, r) { r.n = (r.n ?? 0) + 1; return { n: r.n, version: %d } } }, %s }`, name, version, more)
}

type counted struct{ N, Version int }

func addOnce(t testing.TB, nc *nats.Conn, function, key string) (reply counted) {
	t.Helper()
	r := mustRequest(t, nc, wire.Subject(function, "add", key), "", wire.HeaderRequestID, fmt.Sprint(rand.Uint64()))
	if err := json.Unmarshal(r.raw, &reply); err != nil || r.failure != nil {
		t.Fatalf("%s.add: %s, %v", function, r.raw, err)
	}
	return reply
}

// startCounting calls a counter through each connection, until stop is called. Every request must be
// answered, and must count once. Only a reply that says that the machine is overloaded is retried.
func startCounting(t *testing.T, connections []*nats.Conn) (stop func() int64) {
	var callers sync.WaitGroup
	var total atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	for caller := range 2 * len(connections) {
		callers.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				var reply counted
				r, err := requestWithRetry(connections[caller/2], startLimit, fmt.Sprint("muster.counter.add.k", caller), "", wire.HeaderRequestID, fmt.Sprint(n))
				if err != nil || json.Unmarshal(r.raw, &reply) != nil || reply.N != n {
					t.Errorf("request %d of caller %d: %s, %v", n, caller, r.raw, err)
					return
				}
				total.Add(1)
				<-time.After(10 * time.Millisecond)
			}
		})
	}
	stop = func() int64 { cancel(); callers.Wait(); return total.Load() }
	t.Cleanup(func() { stop() })
	return stop
}

// leaders returns the leader of each stream, with the time of its election.
func leaders(t *testing.T, admin *nats.Conn) map[string]string {
	js, err := jetstream.New(admin)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for s := range js.ListStreams(testContext(t)).Info() {
		all[s.Config.Name] = fmt.Sprint(s.Cluster.Leader, s.Cluster.LeaderSince)
	}
	return all
}

func TestHosted_DeploymentsAndRogueGuestsLoseNoRequest(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	rogue := t.TempDir() + "/rogue.wasm"
	module := target{pkg: "muster/acceptance/testdata/rogue", env: []string{"GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0"}}
	if err := module.buildTo(rogue); err != nil {
		t.Fatal(err)
	}
	c := startServerCluster(t, 3)
	operator := c.login("operator")
	deploy := func(source string) []string {
		return []string{"function", "deploy", c.writeFile("index.js", source), "--context", operator}
	}
	c.must(deploy(counterSource("counter", 0, ""))...)
	caller := c.login("caller:counter")
	var connections []*nats.Conn
	for i := range c.nodes {
		connections = append(connections, c.connect(caller, c.onlyNode(i)))
	}
	checkLive := func(version int) {
		t.Helper()
		for i, nc := range connections {
			if got := addOnce(t, nc, "counter", "probe").Version; got != version {
				t.Fatalf("version %d answers through node %d, want %d", got, i+1, version)
			}
		}
	}
	stop := startCounting(t, connections)
	for version := 1; version <= 20; version++ {
		c.must(deploy(counterSource("counter", version, ""))...)
		checkLive(version)
	}
	c.must("function", "rollback", "counter", "--context", operator)
	checkLive(19)

	for cause, source := range map[string]string{
		"index.js:1:16: Unexpected":                         "export default }",
		"threw TypeError":                                   counterSource("counter", 21, "key: null.x"),
		"cannot read the stored records":                    counterSource("counter", 21, `record: { properties: { n: { type: "string" } } }`),
		"muster function grant counter --sends declare.set": counterSource("counter", 21, `sends: ["declare.set"]`),
	} {
		c.refused(3, cause, deploy(source)...)
	}
	// A module that does not start can also arrive without the command's own check.
	var stored struct{ SHA256 string }
	if err := json.Unmarshal([]byte(c.must("file", "upload", c.writeFile("junk", "let let"), "--context", operator)), &stored); err != nil {
		t.Fatal(err)
	}
	nc := c.connect(operator)
	mustRequest(t, nc, "muster.registry.deploy.counter", `{"sha256":"`+stored.SHA256+`"}`).mustDecode(t, &wire.DeploymentChange{})
	natstest.Eventually(t, clusterLimit, "the nodes refuse it", func() bool {
		return strings.Contains(string(mustRequest(t, nc, "muster.registry.deployment.counter", "").raw), "does not compile")
	})
	checkLive(19)

	c.must("function", "deploy", rogue, "--context", operator)
	c.must(deploy(`const kept = []; const acts = {
		loop() { for (;;); },
		recurse() { return acts.recurse() + 1 },
		allocate() { for (;;) kept.push(new Uint8Array(2e7).fill(1)) },
		flood() { for (;;) console.log("x".repeat(1e4)) } };
		export default { name: "wild", ops: { run(c, r, b) { r.stored = true; acts[b.do]() } } }`)...)
	admin := c.connect(c.admin(0))
	before := leaders(t, admin)
	checkRogues(c, nc, operator)
	if after := leaders(t, admin); len(before) < 15 || !maps.Equal(before, after) {
		t.Errorf("the leaders were %v, and are %v", before, after)
	}
	spy := mustRequest(t, nc, "muster.rogue.run.k", `{"do":"spy","path":"`+c.store(0)+`/secret"}`)
	if string(spy.raw) != `{"file":false,"dir":false,"variables":0}` {
		t.Errorf("a guest sees %s", spy.raw)
	}
	checkFetches(c, nc, operator)
	t.Logf("%d requests were each answered and counted once", stop())

	mustRequest(t, admin, "muster.registry.report.wild", `{"replica":"own","version":"0.0.0"}`)
	if p := c.run("function", "remove", "wild", "--context", operator); p.exitCode != 0 || !strings.Contains(p.err.String(), "run outside the nodes") {
		t.Errorf("a removal beside another replica: exit %d: %s", p.exitCode, p.err)
	}
}

// checkRogues makes two guests misbehave in every way at once, while a built-in function is called.
func checkRogues(c *serverCluster, nc *nats.Conn, operator string) {
	t := c.t
	causes := map[[2]string]string{
		{"wild", "loop"}: "used more than 1s of CPU time, at index.js:2", {"wild", "recurse"}: "recursed more than 2000 calls deep, at index.js:3",
		{"wild", "allocate"}: "used more than", {"wild", "flood"}: "printed more than 1 MiB",
		{"rogue", "loop"}: "used more than 1s of CPU time", {"rogue", "recurse"}: "used more than", {"rogue", "allocate"}: "used more than 128 MiB of memory",
		{"rogue", "flood"}: "a line of its output has more than", {"rogue", "garbage"}: "a line of its output is not a reply",
	}
	var running atomic.Int64
	var all sync.WaitGroup
	for act, want := range causes {
		running.Add(1)
		all.Go(func() {
			defer running.Add(-1)
			r, err := tryRequest(nc, clusterLimit, wire.Subject(act[0], "run", act[1]), `{"do":"`+act[1]+`"}`, wire.HeaderTimeout, "60s")
			for err == nil && r.failure != nil && r.failure.Code == wire.Busy {
				r, err = tryRequest(nc, clusterLimit, r.subject, `{"do":"`+act[1]+`"}`, wire.HeaderTimeout, "60s")
			}
			if err != nil || r.failure == nil || r.failure.Code != wire.Internal || !strings.Contains(r.failure.Message, want) {
				t.Errorf("%v gives %s, want %s: %v", act, r.raw, want, err)
			}
		})
	}
	for i := 0; running.Load() > 0; i++ {
		mustRequest(t, nc, fmt.Sprint("muster.declare.create.h1.a", i%50), stateBody("up")).mustSucceed(t)
		<-time.After(50 * time.Millisecond)
	}
	all.Wait()
	status, _ := runQuietly("status", "--context", operator)
	for _, name := range []string{"wild", "rogue"} {
		details, _ := runQuietly("function", "status", name, "--context", operator)
		if list := mustRequest(t, nc, wire.Subject(name, "list"), ""); !strings.Contains(string(list.raw), `"records":[]`) {
			t.Errorf("%s has stored %s", name, list.raw)
		} else if !strings.Contains(status, name) || !strings.Contains(details, "1s of CPU time") || !strings.Contains(details, `"state":"unhealthy"`) {
			t.Errorf("status does not show the faults of %s:\n%s\n%s", name, status, details)
		}
	}
	if log := c.must("function", "logs", "wild", "--context", operator); !strings.Contains(log, "muster: the handler of run used more than") && !strings.Contains(log, "xxx") {
		t.Errorf("the log has: %.500s", log)
	}
}

// checkFetches checks that a guest reaches an origin and uses a secret only while an admin allows it.
func checkFetches(c *serverCluster, nc *nats.Conn, operator string) {
	const secret = "sk-confidential"
	t := c.t
	var calls atomic.Int64
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		fmt.Fprint(w, r.Header.Get("Key") == secret, " ", r.Header.Get("Key"))
	}))
	defer api.Close()
	mustRequest(t, nc, "muster.secret.set.key", secret).mustDecode(t, &wire.SecretChanged{})
	deploy := []string{"function", "deploy", "--context", operator, c.writeFile("index.js", fmt.Sprintf(`export default {
		name: "caller", origins: [%q], secrets: ["key"], ops: { get: (c, r, b) => c.fetch({ url: b.url, secrets: { Key: { name: b.secret } } }, "got") },
		private: { got(c, r, response) { r.body = response.body; console.log(response) } } }`, api.URL))}
	grant := []string{"function", "grant", "caller", "--origins", api.URL, "--secrets", "key"}
	c.refused(3, "muster "+strings.Join(grant, " "), deploy...)
	c.refused(3, "needs the role admin", append(grant, "--context", operator)...)
	if r, err := tryRequest(nc, time.Second, "muster.registry.grant.caller", `{"secrets":["key"]}`); err == nil {
		t.Errorf("an operator's grant is answered with %s", r.raw)
	}
	c.asAdmin(grant...)
	c.must(deploy...)
	get := func(url, secret string) parsedReply {
		return mustRequest(t, nc, "muster.caller.get.k", fmt.Sprintf(`{"url":%q,"secret":%q}`, url, secret))
	}
	get(strings.Replace(api.URL, "127.0.0.1", "localhost", 1), "key").mustFailWith(t, wire.Internal)
	get(api.URL, "other").mustFailWith(t, wire.Internal)
	get(api.URL, "key")
	natstest.Eventually(t, clusterLimit, "the response arrives without the secret", func() bool {
		return strings.Contains(string(mustRequest(t, nc, "muster.caller.view.k", "").raw), `"true [secret]"`)
	})
	c.asAdmin("function", "grant", "caller", "--none")
	before := calls.Load()
	get(api.URL, "key")
	logs := func() string { return c.nodes[0].err.String() + c.nodes[1].err.String() + c.nodes[2].err.String() }
	natstest.Eventually(t, clusterLimit, "the fetch is held back", func() bool { return strings.Contains(logs(), "is not granted the origin") })
	if status, _ := runQuietly("function", "status", "caller", "--context", operator); calls.Load() != before || !strings.Contains(status, strings.Join(grant, " ")) {
		t.Errorf("without grants, the API gets %d more calls, and the status is %s", calls.Load()-before, status)
	}
	if strings.Contains(logs()+c.must("function", "logs", "caller", "--context", operator), secret) {
		t.Error("a log has the secret")
	}
}

func TestHosted_TheSagaOutlivesItsNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const orders = 200
	api := &shopAPI{random: rand.New(rand.NewPCG(1, 1)), statuses: map[string]int{}, steps: map[string]string{}}
	server := httptest.NewServer(api)
	t.Cleanup(server.Close)
	c := startServerCluster(t, 3)
	source := strings.ReplaceAll(strings.Join(readLines(t, "../examples/saga/saga.js"), "\n"), "https://shop.example.org", server.URL)
	c.asAdmin("function", "grant", "saga", "--origins", server.URL)
	c.asAdmin("function", "deploy", c.writeFile("saga.js", source))
	user := c.login("operator:ann")
	nc := c.connect(user, nats.MaxReconnects(-1))
	waitServed := func(version int) {
		t.Helper()
		retry(t, "every node serves the function", func(ctx context.Context) (bool, error) {
			d, err := client.Registry(nc).Deployment(ctx, "saga")
			if err == nil && (d.Nodes[0].Version != version || d.Nodes[1].Version != version || d.Nodes[2].Version != version) {
				err = fmt.Errorf("the nodes are %+v", d.Nodes)
			}
			return true, err
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*clusterLimit)
	defer cancel()
	placed := make(chan error, 1)
	go func() { placed <- placeOrders(ctx, nc, 0, orders) }()
	natstest.Eventually(t, clusterLimit, "the API gets requests", func() bool { return api.answered() >= orders/4 })
	c.stop(1, syscall.SIGKILL)
	if err := <-placed; err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, clusterLimit, "a deployment succeeds on two nodes, and names the third", func() bool {
		p := c.run("function", "deploy", c.writeFile("saga.js", "\n"+source), "--context", user)
		return p.exitCode == 0 && strings.Contains(p.err.String(), c.hosts[1])
	})
	c.start(1).waitReady()
	waitServed(2)
	c.waitReplicated(user)
	api.checkOrders(c, user, user, orders)

	c.stop(2, syscall.SIGKILL)
	if err := os.RemoveAll(c.store(2)); err != nil {
		t.Fatal(err)
	}
	c.start(2)
	c.waitReplicated(user)
	waitServed(2)

	c.asAdmin("backup", c.path("backup"))
	for i := range c.nodes {
		if c.stop(i, syscall.SIGKILL); os.RemoveAll(c.store(i)) != nil {
			t.Fatal("cannot empty a store")
		}
	}
	c.start(0, "--restore", c.path("backup"))
	c.start(1)
	c.start(2)
	c.waitReady()
	nc = c.connect(user)
	waitServed(2)
	if err := placeOrders(ctx, nc, orders, orders+10); err != nil {
		t.Fatal(err)
	}
	c.must("function", "rollback", "saga", "--context", user)
	api.checkOrders(c, user, user, orders+10)
}

func TestHosted_TheGoScaffoldRunsUnchanged(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", c.path("up"), "--hives", "0", "--sleds", "0").waitReady()
	run := func(dir string, args ...string) *program {
		p := newProgram(t, args...)
		p.cmd.Dir, p.cmd.Env = dir, append(p.cmd.Env, "NATS_URL="+url, "GOPROXY=off")
		p.start()
		p.waitExit(10 * time.Minute)
		return p
	}
	run(c.dir, "new", "function", "counter")
	if p := run(c.path("counter"), "function", "deploy"); p.exitCode != 0 || !strings.Contains(p.err.String(), "compiling") {
		t.Fatalf("exit %d: %s", p.exitCode, p.err)
	}
	if p := run(c.dir, "counter", "add", "k", "--by", "2"); strings.TrimSpace(p.out.String()) != `{"value":2}` {
		t.Errorf("%s%s", p.out, p.err)
	}
	if p := run("..", "function", "deploy", "examples/saga"); p.exitCode != 3 || !strings.Contains(p.err.String(), "its effects (post) are Go code") {
		t.Errorf("a function with effects: exit %d: %s", p.exitCode, p.err)
	}
}
