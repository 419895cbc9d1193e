package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A hold from before the upgrade keeps the way back open. After the level has risen, the release refuses
// backups, and status reports its node.
func TestReleased_LevelOnOneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	f := startMixedFleet(t, fourthRelease, 1)
	c := f.current
	c.refused(3, "as an admin", "server", "level", "hold", "--context", f.operator)
	c.asAdmin("server", "level", "hold")

	f.replaceNode(c, 0)
	f.waitStatusText(f.operator, "holds the level at 4")
	c.asAdmin("backup", c.path("held"))

	// The release restores that backup, with the hold.
	back := *f
	back.current = f.old
	back.restore(c.path("held"))
	f.replaceNode(c, 0)
	admin := c.connect(c.admin(0))
	waitLevel(t, admin, release.Ungated, "holds")

	c.asAdmin("server", "level", "release")
	waitLevel(t, admin, release.Current, "")

	bank := startFunction(t, releasedBank(t, fourthRelease), "--context", c.login("function:bank"))
	var reply custom.FunctionLevel
	mustRequest(t, admin, custom.EventsSubject("bank", "bank"), `{"level":true}`).mustDecode(t, &reply)
	if reply.Level.Level != release.Ungated || !strings.Contains(reply.Level.Waiting, "built with an older release") {
		t.Errorf("a function with a released replica has the level %+v", reply.Level)
	}
	terminate(bank)

	c.asAdmin("server", "level", "hold") // so that only the backup can supply the level
	c.asAdmin("backup", c.path("risen"))
	f.old.refused(2, "use a newer muster", f.old.nodeArgs(0, "--restore", c.path("risen"))...)
	f.restore(c.path("risen"))
	waitLevel(t, c.connect(c.admin(0)), release.Current, "holds")

	f.replaceNode(f.old, 0)
	f.waitStatusText(c.admin(0), "too old")
}

func TestReleased_LevelOnThreeNodes(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	f := startMixedFleet(t, fourthRelease, 3)
	c := f.current
	for i := range 2 {
		f.replaceNode(c, i)
		c.waitReplicated(f.operator)
		f.waitStatusText(f.operator, "node "+c.hosts[i+1]+" runs an older release")
	}

	admin := c.connect(c.admin(0), c.onlyNode(0))
	c.stop(2, syscall.SIGTERM)
	waitLevel(t, admin, release.Ungated, c.hosts[2]+" is down")

	c.start(2).waitReady()
	waitLevel(t, admin, release.Current, "")

	f.replaceNode(f.old, 2)
	f.waitStatusText(f.operator, "too old")
}

func TestLevel_NewClusterBeginsAtTheCurrentOne(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	c := startServerCluster(t, 3)
	for i := range c.nodes {
		var reply custom.FunctionLevel
		admin := c.connect(c.admin(i), c.onlyNode(i))
		mustRequest(t, admin, custom.EventsSubject("notes", "notes"), `{"level":true}`).mustDecode(t, &reply)
		if reply.Level.Level != release.Current {
			t.Errorf("node %d has the level %+v", i+1, reply.Level)
		}
	}
}

// The release's user function:all can raise the level. Its users for single functions cannot, and say so.
func TestReleased_LevelOnOwnNATS(t *testing.T) {
	tier.Full(t)
	t.Parallel()

	binary := buildReleased(t, fourthRelease)
	s := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
	perms := launchReleased(t, binary, "perms", "--out", s.dir, "--role", "function:all", "--role", "function:registry", "--role", "function:declare", "--role", "admin")
	if code := perms.waitExit(startLimit); code != 0 {
		t.Fatalf("muster perms: exit %d", code)
	}

	conf := filepath.Join(s.dir, "server.conf")
	if err := os.WriteFile(conf, []byte("jetstream: {}\ninclude accounts.conf\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Node = natstest.StartConfig(t, conf)
	admin := s.connect("admin.admin")

	serve := func(binary, user string, functions ...string) *program {
		args := append([]string{"serve", "--http", "127.0.0.1:0"}, functions...)
		p := launchReleased(t, binary, s.argsAs("function."+user, args...)...)
		p.waitReady()
		return p
	}

	old := serve(binary, "all")
	registry := serve(musterBinary(), wire.Registry, wire.Registry)
	waitLevel(t, admin, release.Ungated, "run muster perms again")
	terminate(registry)

	serve(musterBinary(), "all")
	waitLevel(t, admin, release.Ungated, fourthRelease)
	terminate(old)
	waitLevel(t, admin, release.Current, "")

	serve(musterBinary(), wire.Declare, wire.Declare)
	natstest.Eventually(t, startLimit, "status shows the replica that may not read the level", func() bool {
		out, _ := runQuietly(s.argsAs("admin.admin", "status", "-o", "json")...)
		return strings.Contains(out, "the level is not known") && strings.Contains(out, "run muster perms again")
	})
}

// waitStatusText waits until the current `muster status` shows a text to a user.
func (f *mixedFleet) waitStatusText(context, text string) {
	f.t.Helper()

	natstest.Eventually(f.t, clusterLimit, fmt.Sprintf("status shows %q", text), func() bool {
		out, _ := runQuietly("status", "-o", "json", "--context", context)
		return strings.Contains(out, text)
	})
}
