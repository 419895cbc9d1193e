package acceptance

import (
	"fmt"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

func declareTen(t *testing.T, operator *nats.Conn) {
	t.Helper()
	for i := range 10 {
		natstest.Eventually(t, startLimit, "a hive is declared", func() bool {
			a, err := tryRequest(operator, startLimit/6, fmt.Sprintf("muster.declare.set.h%d.a", i), stateBody("up"))
			return err == nil && a.failure == nil
		})
	}
}

// A server with the accounts of the first release gets the current exports and mappings by a
// reload.
func TestListener_AfterAReload(t *testing.T) {
	tier.Full(t)
	first := buildReleased(t, firstRelease)
	for _, release := range []string{"2.12.1", "2.15.3"} {
		file := target{pkg: "github.com/nats-io/nats-server/v2@v" + release}.build(t)
		for _, format := range []string{"conf", "jwt"} {
			t.Run(release+" "+format, func(t *testing.T) {
				s, port := &authServer{t: t, dir: t.TempDir()}, strconv.Itoa(natstest.Ports(t, 1))
				url := "nats://127.0.0.1:" + port
				launchReleased(t, first, "perms", "--format", format, "--out", s.dir).waitExit(startLimit)
				server := launchReleased(t, file, "-c", filepath.Join(s.dir, "accounts.conf"), "-js", "-sd", t.TempDir(), "-a", "127.0.0.1", "-p", port)
				launch(t, "serve", "declare", "--http", "127.0.0.1:0", "--nats", url, "--context", filepath.Join(s.dir, "function.all.json")).waitReady()
				operator := s.connectTo(url, "operator.operator")
				s.generateUsers(format, "listener:audit")
				server.signal(syscall.SIGHUP)
				server.err.waitText(t, "Reloaded server configuration")
				declareTen(t, operator)
				pullTen(t, s.connectTo(url, "listener.audit"))
			})
		}
	}
}

func TestListener_AtEachOfThreeServers(t *testing.T) {
	tier.Full(t)
	s := startAuthServersWithRoots(t, "conf", 3)
	launch(t, s.argsAs("function.all", "serve", "declare", "--replicas", "3", "--http", "127.0.0.1:0")...).waitReady()
	declareTen(t, s.connect("operator.operator"))
	for _, url := range s.servers() {
		listener := s.connectTo(url, "listener.audit", nats.IgnoreDiscoveredServers())
		pullTen(t, listener)
		if _, err := listener.Request("$JS.API.CONSUMER.DELETE.MUSTER_EVENTS.audit", nil, startLimit); err != nil {
			t.Fatal(err)
		}
	}
}
