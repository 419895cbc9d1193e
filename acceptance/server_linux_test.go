package acceptance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// TestServer_FourCommands goes from empty directories to a running agent, and then restarts the
// server and the hive with nothing but their stores.
func TestServer_FourCommands(t *testing.T) {
	t.Parallel()
	c := startServerCluster(t, 1)
	token := c.asAdmin("user", "add", "hive:h1")
	hive := c.startHive("h1", "--token", token)
	c.asAdmin("declare", "create", "h1", "web", "--state", "up", "--config", pidWriter)

	admin := c.connect(c.admin(0))
	waitHive(t, admin, "h1", isInSync)
	natstest.Eventually(t, startLimit, "the agent runs", func() bool { return c.pid("h1", "web") != 0 })
	pid := c.pid("h1", "web")
	if _, err := admin.TLSConnectionState(); err != nil || !strings.Contains(hive.err.String(), "server=tls://") {
		t.Errorf("the connections do not use TLS: %v", err)
	}
	if status := c.asAdmin("status"); !strings.HasPrefix(status, "All is well.") || strings.Contains(status, "one copy") {
		t.Errorf("status:\n%s", status)
	}

	checkHidesToken(t, hive, token)
	logs := hive.err.String() + c.nodes[0].err.String()
	hive.signal(syscall.SIGKILL)
	hive.waitExit(startLimit)
	c.stop(0, syscall.SIGKILL)
	c.startHive("h1").waitLog("cannot connect")
	c.start(0).waitReady()
	createAgent(t, admin, "h1", "second", "")
	waitHive(t, admin, "h1", isInSync)
	if now := c.pid("h1", "web"); now != pid {
		t.Errorf("the agent's pid changed from %d to %d", pid, now)
	}

	// The token is stored nowhere, and no secret is logged or readable by other users.
	files := filesUnder(t, c.dir)
	for _, secret := range []string{token, files[c.store(0)+"/secret"], files[c.path("h1/user.nk")]} {
		if secret == "" || strings.Contains(logs, strings.TrimSpace(secret)) {
			t.Errorf("a secret is missing or logged")
		}
	}
	for path, text := range files {
		info, err := os.Stat(path)
		if strings.Contains(text, token) || err == nil && (strings.HasSuffix(path, ".nk") || filepath.Base(path) == "secret") && info.Mode().Perm() != 0o600 {
			t.Errorf("%s exposes a secret", path)
		}
	}
}

// checkHidesToken checks that other processes cannot read a token from a daemon.
func checkHidesToken(t *testing.T, p *program, token string) {
	t.Helper()
	for _, name := range []string{"cmdline", "environ"} {
		if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.cmd.Process.Pid, name)); err != nil || strings.Contains(string(text), token) {
			t.Errorf("the %s of the hive shows its token: %v", name, err)
		}
	}
}

// The users of a single node keep working after its --host has changed.
func TestServer_NewHostName(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	port := nodePorts(t)
	c := newServerCluster(t, 1, port)
	old := fmt.Sprint("127.0.0.2:", port)
	c.start(0, "--host", old).waitReady()
	operator := c.login("operator")
	c.stop(0, syscall.SIGTERM)
	c.start(0, "--host", fmt.Sprint("renamed.invalid:", port), "--listen", old).waitReady()
	c.must("declare", "list", "--context", operator)
}

func TestServer_RefusedTokensAndKeys(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	login := func(token, name string) []string { return []string{"login", token, "--out", c.path(name + ".json")} }
	add := func(args ...string) string { return c.asAdmin(append([]string{"user", "add"}, args...)...) }
	expiring, replaced, used := add("reader:late", "--expires", "1s"), add("operator:alice"), add("operator:alice")
	c.refused(3, "revoked or replaced", login(replaced, "a")...)
	c.must(login(used, "a")...)
	c.must(login(used, "a")...) // a retry has the same key
	c.refused(3, "used up", login(used, "b")...)
	c.refused(2, "has a typo", login(used[:len(used)-5], "b")...)
	c.refused(2, "not a token", login("hello", "b")...)
	c.refused(2, "does not match this command", "hive", "--token", add("operator:bob"), "--store", c.path("h"))
	c.refused(2, "does not match this command", "hive", "--token", add("hive:h1"), "--name", "h2", "--store", c.path("h"))
	c.refused(2, "needs --store", "hive", "--token", add("hive:h1"))
	c.refused(4, "already enrolled", "user", "add", "operator:alice", "--context", c.admin(0))
	c.refused(3, "no user operator:alicia", "user", "revoke", "operator:alicia", "--context", c.admin(0))
	c.refused(3, "cannot revoke itself", "user", "revoke", "admin:node1", "--context", c.admin(0))
	natstest.Eventually(t, startLimit, "the token expires", func() bool { return !strings.Contains(c.asAdmin("user", "list"), "reader:late") })
	c.refused(3, "expired", login(expiring, "c")...)

	// With the same secret and an empty store, the pin matches but neither token nor key is known.
	unused, unusedByHive := add("reader:r"), add("hive:h3")
	c.stop(0, syscall.SIGTERM)
	same := newServerCluster(t, 1, 0)
	same.hosts, same.secret = c.hosts, c.store(0)+"/secret"
	same.start(0).waitReady()
	c.refused(3, "does not know the token", login(unused, "d")...)
	c.refused(5, "unknown to the server or revoked", "status", "--context", c.path("a.json"))
	same.nodes[0].waitLog("unknown key U")
	c.refused(5, "credentials are missing", "status", "--nats", "tls://"+c.hosts[0], "--tlsca", c.path("a.crt"))

	same.stop(0, syscall.SIGTERM)
	other := newServerCluster(t, 1, 0)
	other.hosts = c.hosts
	other.start(0).waitReady()
	c.refused(3, "not from the CA that the token pins", login(unused, "d")...)
	c.refused(3, "not from the CA that the token pins", "hive", "--token", unusedByHive, "--store", c.path("h"))
}

// checkPublishDenied checks that a user may not publish to a subject.
func checkPublishDenied(t *testing.T, c *serverCluster, context, connectionName, subject string) {
	t.Helper()
	denials := make(chan error, 1)
	nc := c.connect(context, nats.Name(connectionName), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denials <- err }))
	if err := nc.Publish(strings.ReplaceAll(subject, "KEY", nc.Opts.Nkey), []byte("{}")); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-denials:
		if !errors.Is(err, nats.ErrPermissionViolation) {
			t.Errorf("%s: %v", subject, err)
		}
	case <-time.After(startLimit):
		t.Errorf("%s may publish to %s", filepath.Base(context), subject)
	}
}

func TestServer_LeastPrivilege(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	hive, operator := c.login("hive:h1"), c.login("operator:alice")
	for _, subject := range []string{
		wire.APIConsumerCreate("KV_muster_wanted", "c", "$KV.muster_wanted.h2"), wire.APIMessageGet("KV_muster_wanted"),
		"muster.declare.view.h2", "$KV.muster_reported.h2", "$KV.muster_wanted.h1",
	} {
		checkPublishDenied(t, c, hive, "", subject)
	}
	for _, command := range [][]string{{"user", "add", "admin:mallory"}, {"user", "list"}, {"user", "revoke", "hive:h1"}, {"backup", c.path("b")}} {
		c.refused(3, "only a user with the role admin", append(command, "--context", operator)...)
	}
	checkPublishDenied(t, c, operator, "muster users", "_users.add.KEY")
	checkPublishDenied(t, c, operator, "muster enrol", "muster.declare.list")
	checkPublishDenied(t, c, c.admin(0), "muster users", "_users.log")
	// The functions' account, in which an admin may do anything, does not reach the users.
	admin := c.connect(c.admin(0))
	if _, err := admin.Request("_users.list."+admin.Opts.Nkey, []byte("{}"), startLimit); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("request for the users from the functions' account: %v", err)
	}
	// A public key is not enough.
	wrong, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.Connect(operator, nats.Timeout(startLimit), func(o *nats.Options) error { o.SignatureCB = wrong.Sign; return nil }); !errors.Is(err, nats.ErrAuthorization) {
		t.Errorf("connect with another key's signature: %v", err)
	}

	// A hive announces only what its declaration names, or named before a typo.
	alice, h1 := c.connect(operator), c.connect(hive)
	createAgent(t, alice, "h1", "a", `{"command":["a"],"service":{"name":"web","address":":80"}}`)
	announce := func(service, agent string) error {
		_, err := client.Resolve(h1).Announce(testContext(t), "h1", service, agent, wire.Announce{Address: "10.0.0.1:80"})
		return err
	}
	c.must("declare", "set", "h1", "a", "--config", `{"comand":["a"]}`, "--context", operator)
	if err := announce("web", "a"); err != nil {
		t.Errorf("announce the declared service: %v", err)
	}
	for _, names := range [][2]string{{"db", "a"}, {"web", "b"}} {
		if err := announce(names[0], names[1]); err == nil || wire.AsError(err).Code != wire.InvalidRequest {
			t.Errorf("announce %v: %v", names, err)
		}
	}

	c.asAdmin("user", "revoke", "operator:alice")
	if history := c.asAdmin("declare", "history", "h1"); !strings.Contains(history, `"by":"operator.alice"`) {
		t.Errorf("history does not name the revoked user: %s", history)
	}
}

func TestServer_OneTokenForManyHosts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	admin := c.connect(c.admin(0))
	createAgent(t, admin, "declared", "db", "")
	c.asAdmin("declare", "label", "labelled", "--labels", "role=db")
	c.login("hive:revoked")
	c.asAdmin("user", "revoke", "hive:revoked")
	token := c.asAdmin("user", "add", "hive", "--uses", "2", "--labels", "role=web")
	for _, name := range []string{"declared", "labelled", "revoked"} {
		c.refused(4, "is or was in use", "hive", "--token", token, "--name", name, "--store", c.path(name))
	}

	first := newProgram(t, "hive", "--run", "--name", "w1", "--store", c.path("w1"))
	first.cmd.Env = append(first.cmd.Env, "MUSTER_TOKEN="+token)
	t.Cleanup(func() { killAgentsIn(c.path("w1")) })
	first.start()
	first.waitLog("enrolled")
	c.startHive("w2", "--token-file", c.writeFile("token", "\ufeff"+token+"\r\n"), "--name", "w2").waitLog("enrolled")
	c.refused(3, "used up", "hive", "--token", token, "--name", "w3", "--store", c.path("w3"))
	createAgent(t, admin, "w1", "web", pidWriter)
	createAgent(t, admin, "w2", "web", "")
	natstest.Eventually(t, startLimit, "the agent runs", func() bool { return c.pid("w1", "web") != 0 })
	if env := filesUnder(t, c.path("w1/agents"))[c.path("w1/agents/web/env")]; strings.Contains(env, token) || !strings.Contains(env, "MUSTER_HIVE=w1") {
		t.Errorf("the agent's environment:\n%s", env)
	}
	checkHidesToken(t, first, token)
	selected := retry(t, "list", func(ctx context.Context) (*wire.Hives, error) {
		return client.Declare(admin).List(ctx, wire.HiveQuery{Select: map[string]string{"role": "web"}})
	})
	if len(selected.Hives) != 2 {
		t.Errorf("hives with the token's label: %+v", selected.Hives)
	}

	// A revoked hive keeps its agents, and a new token brings it back with a new key.
	pid := c.pid("w1", "web")
	c.asAdmin("user", "revoke", "hive:w1")
	first.waitLog("unknown or revoked")
	first.signal(syscall.SIGTERM)
	first.waitExit(startLimit)
	c.startHive("w1", "--token", c.asAdmin("user", "add", "hive:w1")).waitLog("applying declaration")
	waitHive(t, admin, "w1", isInSync)
	if now := c.pid("w1", "web"); now != pid {
		t.Errorf("the agent's pid changed from %d to %d", pid, now)
	}
}

func TestServer_SledsJoinWithTokens(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	for i, serial := range serials(3) {
		role, args := "sled:913-0000019:"+serial, []string{"sled", "--store", c.path(serial)}
		if i == 0 {
			role, args = role+":s1", append(args, "--hive", "s1")
		}
		launch(t, append(args, "--token", c.asAdmin("user", "add", role))...)
	}
	operator := c.login("operator")
	c.must("join", "start", "r2", "-f", "../docs/rack.json", "--context", operator)
	natstest.Eventually(t, startLimit, "the rack joins", func() bool { return c.run("join", "complete", "r2", "--context", operator).exitCode == 0 })
	if out := c.must("sled", "unlock", "--store", c.path(serials(3)[1])); !strings.HasPrefix(out, "unlocked") {
		t.Errorf("unlock: %s", out)
	}
	nc := c.connect(operator)
	createAgent(t, nc, "s1", "a", "")
	waitHive(t, nc, "s1", isInSync)
	c.refused(4, "already enrolled", "user", "add", "hive:s1", "--context", c.admin(0))
}
