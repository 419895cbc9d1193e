package acceptance

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/internal/testing/banktest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// storedNode is a node of a release. It holds something of every kind that the third release has.
type storedNode struct {
	*mixedFleet
	reader, revoked, function string            // contexts
	unused, used, halfUsed    string            // tokens
	replies                   map[string][]byte // what the release answered, by op
}

// storedValue is the value of a secret that the release has stored. The third stores it in clear.
const storedValue = "marked-value-0123"

func startStoredNode(t *testing.T, release string) *storedNode {
	t.Helper()
	n := &storedNode{mixedFleet: startMixedFleet(t, release, 1, "h1"), replies: map[string][]byte{}}
	old := n.old
	n.reader, n.revoked, n.function = old.login("reader:rita"), old.login("reader:gone"), old.login("function:bank")
	old.asAdmin("user", "revoke", "reader:gone")
	old.asAdmin("user", "grant", "function:bank", "--sends", "declare.set", "--events", "rack")
	n.unused, n.used = old.asAdmin("user", "add", "operator:bob"), old.asAdmin("user", "add", "reader:used")
	old.must("login", n.used, "--out", old.path("used.json"))
	n.halfUsed = old.asAdmin("user", "add", "hive", "--uses", "2", "--labels", "role=db")
	old.startHive("d1", "--name", "d1", "--token", n.halfUsed).waitLog("msg=connected")

	n.ship(old, "v1", "first")
	n.ship(old, "v2", "first")
	setSecret(t, n.nc, "db", "second")
	setSecret(t, n.nc, "unused", storedValue)
	uploadFile(t, n.nc, []byte("unused"))
	for op, body := range map[string]string{
		"declare.apply.d1":        `{"agents":{"a":{"state":"offline","config":{"n":2.50}},"b":{"state":"destroyed"}}}`,
		"resolve.define.fixed":    `{"static":{"x0":"127.0.0.1:80"}}`,
		"resolve.register.db.db1": `{"address":"127.0.0.1:5432","ttl":"1h"}`,
		"join.start.r1":           joinBody("172.20.15.22", serials(3)...),
	} {
		n.request(op, body, wire.HeaderRequestID, "kept").mustDecode(t, new(json.RawMessage))
	}
	if _, err := old.connect(old.admin(0)).Request("muster.trigger.declare.set.d1.b", []byte(`{"specversion":"1.0","id":"1","source":"/ci","type":"t","data":{"state":"up"}}`), startLimit); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, startLimit, "the trigger is a dead letter", func() bool { return strings.Contains(old.asAdmin("dead", "list"), "declare.set.d1.b") })

	n.recordReplies(
		"declare.view.h1", "declare.view.d1", "declare.history.h1", "declare.history.d1", "app.status.web", "rollout.status.app-web-v2",
		"secret.list", "file.list", "resolve.lookup.fixed", "resolve.lookup.db", "join.network.r1", "join.operation.r1",
	)
	return n
}

// recordReplies saves the release's replies to ops, for checkStored.
func (n *storedNode) recordReplies(ops ...string) {
	n.t.Helper()

	for _, op := range ops {
		a := n.request(op, "")
		a.mustDecode(n.t, new(json.RawMessage))
		n.replies[op] = a.raw
	}
}

// checkStored checks that the node gives the release's replies, and knows its users.
func (n *storedNode) checkStored(ignored ...string) {
	t := n.t
	t.Helper()
	ignored = append(ignored, "age_ms", "observed_at", "expires_in_ms")
	for op, before := range n.replies {
		retry(t, op, func(context.Context) (bool, error) { return true, containsJSON(n.request(op, "").raw, before, ignored) })
	}
	retried := n.request("declare.apply.d1", `{"agents":{"a":{"state":"offline","config":{"n":2.50}},"b":{"state":"destroyed"}}}`, wire.HeaderRequestID, "kept")
	if !retried.mustSucceed(t).Changed {
		t.Errorf("a retry does not get its first outcome: %s", retried.raw)
	}
	if dead := n.current.asAdmin("dead", "list"); !strings.Contains(dead, "declare.set.d1.b") {
		t.Errorf("the dead letters: %s", dead)
	}
	if users := n.current.asAdmin("user", "list", "-o", "table"); !strings.Contains(users, "--sends declare.set --events rack") {
		t.Errorf("the function has lost its grants:\n%s", users)
	}
	n.current.must("app", "status", "web", "--context", n.reader)
	n.current.refused(3, "", "app", "restart", "web", "--context", n.reader)
	n.current.connect(n.function)
	n.current.checkRejected(0, n.revoked)
}

// containsJSON returns an error unless got has every value of want. It may have further object members.
func containsJSON(got, want json.RawMessage, ignored []string) error {
	var gotObject, wantObject map[string]json.RawMessage
	var gotList, wantList []json.RawMessage
	switch {
	case json.Unmarshal(got, &gotObject) == nil && json.Unmarshal(want, &wantObject) == nil:
		for _, name := range slices.Sorted(maps.Keys(wantObject)) {
			if err := containsJSON(gotObject[name], wantObject[name], ignored); err != nil && !slices.Contains(ignored, name) {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	case json.Unmarshal(got, &gotList) == nil && json.Unmarshal(want, &wantList) == nil && len(gotList) == len(wantList):
		for i := range wantList {
			if err := containsJSON(gotList[i], wantList[i], ignored); err != nil {
				return fmt.Errorf("%d: %w", i, err)
			}
		}
	case !bytes.Equal(got, want):
		return fmt.Errorf("got %s, want %s", got, want)
	}
	return nil
}

func TestReleased_NodeStoreAndTokens(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := startStoredNode(t, thirdRelease)
	c, oldAdmin := n.current, n.old.writeFile("admin.json", strings.Join(readLines(t, n.old.admin(0)), "\n"))
	n.old.stop(0, syscall.SIGKILL)
	c.start(0).waitReady()
	waitSealed(secretsBucket(t, c.connect(c.admin(0))), 3)
	n.checkStored()
	n.checkHealthy("web")
	c.must("user", "list", "--context", oldAdmin)
	n.checkEnrolment()
}

// checkEnrolment checks that each of the release's tokens has the uses left that it had, and that the
// release's commands still add and revoke users.
func (n *storedNode) checkEnrolment() {
	t, c := n.t, n.current
	t.Helper()

	c.must("login", n.unused, "--out", c.path("bob.json"))
	c.must("declare", "set", "d1", "a", "--state", "paused", "--context", c.path("bob.json"))
	c.refused(3, "", "login", n.used, "--out", c.path("again.json"))
	c.startHive("d2", "--name", "d2", "--token", n.halfUsed)
	natstest.Eventually(t, startLimit, "the token labels a new hive", func() bool {
		return strings.Contains(string(n.request("declare.search", `{"name":"d2"}`).raw), `"role":"db"`)
	})
	c.refused(3, "", "hive", "--name", "d3", "--store", c.path("d3"), "--token", n.halfUsed)

	// The release's commands manage the new node.
	n.old.connect(n.old.login("reader:new"))
	n.old.asAdmin("user", "revoke", "reader:rita")
	c.checkRejected(0, n.reader)
	n.old.asAdmin("backup", c.path("backup"))
}

// The backup before an upgrade may be made with either command.
func TestReleased_Backup(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := startStoredNode(t, thirdRelease)
	c := n.current
	n.old.login("admin:ada")
	n.old.asAdmin("backup", c.path("by-old"))
	c.asAdmin("backup", c.path("by-current"))
	for _, file := range []string{"by-current", "by-old"} {
		n.restore(c.path(file))
		if notice := c.nodes[0].out.String(); !regexp.MustCompile(`WARNING: The backup is not authenticated.* are: admin:ada \(key "\w+"\)\n`).MatchString(notice) {
			t.Errorf("the restore of %s does not list its one admin:\n%s", file, notice)
		}
		checkNowhere(t, storedValue, filesUnder(t, c.store(0)))
		n.checkStored("state", "message", "changes", "revision", "config_hash")
		waitApp(t, n.nc, "web", func(s *wire.AppStatus) bool { return s.State == wire.AppPaused })
	}
	c.refused(3, "a restore voids all tokens", "login", n.unused, "--out", c.path("bob.json"))
	n.checkStarts("web")
	n.command(c, "app", "resume", "web") // takes the newest secrets
	n.wantStart("web", "v2", "second", "h1")
	n.checkHealthy("web")

	// A new hive needs the restored files, and both versions of the secret.
	n.hiveNames = append(n.hiveNames, "h2")
	c.startHive("h2", "--token", c.asAdmin("user", "add", "hive:h2"))
	setLabel(t, n.nc, "h2", "role", "web")
	n.wantStart("web", "v2", "second", "h2")
	n.checkHealthy("web")
	n.command(c, "app", "rollback", "web", "--to", "1", "--old-secrets")
	n.wantStart("web", "v1", "first", "h1", "h2")
}

// The hives run a newer version than the backup has. One stays old, and one is upgraded while it holds the
// restored declaration back.
func TestReleased_HivesAfterRestore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := startMixedFleet(t, thirdRelease, 1, "h1", "h2")
	f.ship(f.old, "v1", "first")
	f.old.asAdmin("backup", f.old.path("backup"))
	f.ship(f.old, "v2", "first")
	f.restore(f.old.path("backup"))
	for _, hive := range f.hiveNames {
		waitHive(t, f.nc, hive, func(s *wire.HiveStatus) bool { return strings.Contains(s.Problem, "web would get another config") })
	}
	f.upgradeHive("h1")
	f.checkStarts("web")
	f.ship(f.current, "v3", "first")
	f.checkHealthy("web")
}

// releasedBank returns the custom function of package banktest, as built against a release.
func releasedBank(t *testing.T, release string) string {
	return filepath.Join(filepath.Dir(buildReleased(t, release)), "bank")
}

// Timers that wait while their function is stopped fire once, whichever side has been upgraded.
func TestReleased_FunctionTimers(t *testing.T) {
	tier.Slow(t)
	eachNodeRelease(t, functionTimers)
}

func functionTimers(t *testing.T, release string) {
	f := startMixedFleet(t, release, 1)
	old, rebuilt, user := releasedBank(t, release), buildProgram(t, "../internal/testing/bank"), f.old.login("function:bank")
	replica := startFunction(t, old, "--context", user)
	transfer := func(id string, amount int, delay time.Duration) {
		body := fmt.Sprintf(`{"to":"b","amount":%d,"millis":%d}`, amount, delay.Milliseconds())
		retry(t, "transfer", func(ctx context.Context) (*banktest.Account, error) {
			return client.Call[banktest.Account](client.WithRequestID(ctx, id), f.nc, "bank", "transfer", "a", json.RawMessage(body))
		})
	}
	for i := range 60 { // enough revisions for a current replica to ask the registry for its timers
		transfer(fmt.Sprint("later", i), 1000, time.Hour)
	}
	for i, step := range []struct {
		node     *serverCluster
		function string
	}{{f.old, rebuilt}, {f.old, old}, {f.current, old}, {f.current, rebuilt}} {
		transfer(fmt.Sprint("t", i), 1, 2*time.Second)
		replica.signal(syscall.SIGKILL)
		replica.waitExit(startLimit)
		if i == 2 {
			f.replaceNode(step.node, 0)
		}
		replica = startFunction(t, step.function, "--context", user)
		transfer(fmt.Sprint("t", i), 1, 2*time.Second) // a retry sets no second timer
		for account, balance := range map[string]int{"a": -1 - i, "b": 1 + i} {
			natstest.Eventually(t, clusterLimit, fmt.Sprintf("step %d leaves %s with %d", i, account, balance), func() bool {
				m, err := f.nc.Request(wire.Subject("bank", "view", account), nil, time.Second)
				return err == nil && strings.Contains(string(m.Data), fmt.Sprintf(`{"balance":%d}`, balance))
			})
		}
	}
	for _, c := range []*serverCluster{f.old, f.current} {
		f.command(c, "bank", "view", "a")
		f.waitAllHealthy(c)
	}
}

// Declarations, a custom function with timers, and an app keep changing while each node is upgraded.
// Secrets stay in clear, for the older nodes to read, until the last of those is replaced.
func TestReleased_ClusterUpgrade(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := startMixedFleet(t, thirdRelease, 3, "h1", "h2")
	f.ship(f.old, "v0", "first")
	startFunction(t, releasedBank(t, thirdRelease), "--context", f.old.login("function:bank"))
	nc := f.old.connect(f.operator, nats.MaxReconnects(-1))
	changes, transfers := startChangeLoad(t, nc, 100*time.Millisecond), banktest.StartLoad(t.Context(), nc, 2*time.Second)
	version := setSecret(t, nc, "db", "first")
	adminAt := func(i int) *nats.Conn { return f.old.connect(f.old.admin(i), f.old.onlyNode(i)) } // NATS prefers that node's replica
	for i := range f.old.nodes {
		changes.waitMore(t, 20)
		checkFetch(t, adminAt(i), version, "first")
		f.old.stop(i, syscall.SIGTERM)
		changes.waitMore(t, 20)
		if i == 2 {
			admin := adminAt(0)
			set := retry(t, "set a secret", func(ctx context.Context) (*wire.SecretChanged, error) {
				return client.Secret(admin).Set(ctx, "late", wire.Raw("value"))
			})
			if inClear, sealed := countValues(secretsBucket(t, admin)); inClear != 2 || sealed != 0 || !strings.Contains(set.Warning, "not sealed yet") {
				t.Errorf("while the last older node is down, %d values are in clear and %d are sealed, with the warning %q", inClear, sealed, set.Warning)
			}
		}
		f.current.start(i)
		f.current.waitReplicated(f.operator)
		natstest.Eventually(t, clusterLimit, "status names the release while a node runs it", func() bool {
			out, _ := runQuietly("status", "-o", "json", "--context", f.operator)
			return strings.Contains(out, thirdRelease) == (i < 2)
		})
		if i == 0 { // the other nodes take it up when they are upgraded
			f.current.asAdmin("function", "deploy", "../examples/counter/counter.js", "--nats", "tls://"+f.current.hosts[0])
		}
		if reply := mustRequest(t, f.current.connect(f.operator, f.current.onlyNode(i)), "muster.counter.add.k", `{"by":1}`, wire.HeaderRequestID, fmt.Sprint(i)); string(reply.raw) != fmt.Sprintf(`{"value":%d}`, i+1) {
			t.Errorf("a hosted function answers %s through node %d", reply.raw, i+1)
		}
		f.checkHealthy("web")
		f.ship(f.current, fmt.Sprint("v", i+1), "first")
	}
	changes.stop()
	transfers.Stop()
	waitSealed(secretsBucket(t, adminAt(0)), 2)
	for i := range f.old.nodes {
		checkFetch(t, adminAt(i), version, "first")
	}
	f.change(f.current, "rollback", "v2", "first")
	checkStored(t, f.current.connect(f.current.admin(0)), changes.acked())
	retry(t, "the balances are exact", func(context.Context) (bool, error) { return true, transfers.Check() })
	if dead := f.current.asAdmin("dead", "list"); strings.Contains(dead, "muster.dead.") {
		t.Errorf("dead letters: %s", dead)
	}
}
