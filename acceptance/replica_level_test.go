package acceptance

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	natsmicro "github.com/nats-io/nats.go/micro"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/internal/server/level"
	"muster/runtime/natstest"
	"muster/wire"
)

// waitLevel waits until the stored level has a value, and its obstacle contains a text.
func waitLevel(t *testing.T, admin *nats.Conn, want int, obstacle string) {
	t.Helper()

	natstest.Eventually(t, time.Minute, fmt.Sprintf("level %d with the obstacle %q", want, obstacle), func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		stored, err := level.Read(ctx, admin)
		return err == nil && stored.Level == want && strings.Contains(stored.Obstacle(), obstacle)
	})
}

// storeValue writes a key of a bucket, given as its subject.
func storeValue(t *testing.T, nc *nats.Conn, subject, value string) {
	t.Helper()

	if ack, err := nc.Request(subject, []byte(value), startLimit); err != nil || strings.Contains(string(ack.Data), "error") {
		t.Fatalf("write %s: %v, %v", subject, ack, err)
	}
}

func TestLevel_WaitsForOlderReplicasAndAHold(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		nc := natstest.Connect(t, url)
		expect := func(want string, args ...string) {
			t.Helper()
			p := launch(t, append(args, "--nats", url)...)
			p.waitExit(startLimit)
			if !strings.Contains(p.out.String(), want) {
				t.Fatalf("%s does not print %q:\n%s%s", p, want, p.out, p.err)
			}
		}
		startOlder := func() natsmicro.Service {
			older, err := natsmicro.AddService(nc, natsmicro.Config{Name: wire.Service(wire.File), Version: "1.0.0", Metadata: map[string]string{release.Key: "4"}})
			if err != nil {
				t.Fatal(err)
			}
			return older
		}

		first := serveProcess(t, url, wire.Registry)
		expect(fmt.Sprintln("the level is", release.Current), "server", "level")
		first.signal(syscall.SIGTERM)
		first.waitExit(startLimit)

		// Without its level, the installation is like one of an older release.
		storeValue(t, nc, level.Subject, "")
		older := startOlder()
		serveProcess(t, url, wire.Registry)
		expect(older.Info().ID+" runs the fourth release", "status", "-o", "json")

		if err := older.Stop(); err != nil {
			t.Fatal(err)
		}
		waitLevel(t, nc, release.Ungated, "no older replica has been seen")

		expect("holds the level at 4", "server", "level", "hold")
		time.Sleep(20 * time.Second)
		expect("holds the level at 4", "status", "-o", "json")

		expect("the level is 4", "server", "level", "release")
		waitLevel(t, nc, release.Current, "")

		// A running registry restores a level that was lost, whatever else runs.
		startOlder()
		storeValue(t, nc, level.Subject, "")
		waitLevel(t, nc, release.Current, "")
		expect("too old", "status", "-o", "json")
	})
}

func TestLevel_BinaryBelowItDoesNotServe(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		running := serveProcess(t, url, wire.Registry)
		storeValue(t, natstest.Connect(t, url), level.Subject, `{"level":99,"future":true}`)

		starting := launch(t, "serve", wire.Declare, "--nats", url, "--http", "127.0.0.1:0")
		for _, p := range []*program{running, starting} {
			if p.waitExit(startLimit) != 2 || !strings.Contains(p.err.String(), "install version 99 or later") {
				t.Errorf("%s exits with %d:\n%s", p, p.exitCode, p.err)
			}
		}
		if strings.Contains(starting.err.String(), "serving") {
			t.Errorf("the replica has served:\n%s", starting.err)
		}
	})
}

func TestLevel_StatusReportsWorkThatOlderBuildsCannotDo(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		serveProcess(t, url, wire.Registry)
		nc := natstest.Connect(t, url)

		report := func(id string) {
			mustRequest(t, nc, custom.ReportSubject("notes"), fmt.Sprintf(`{"replica":%q,"version":"1","new":true}`, id)).mustSucceed(t)
		}
		expectAfter := func(key, value string, want bool) {
			t.Helper()
			storeValue(t, nc, wire.KeySubject(custom.Bucket("notes"), key), value)
			status := string(mustRequest(t, nc, "muster.registry.status.notes", "").raw)
			if strings.Contains(status, "a newer build has left") != want {
				t.Errorf("after %s=%q, the status is %s", key, value, status)
			}
		}

		report("released")
		expectAfter("_work.a.1", "{}", true)
		expectAfter("_work.b.1", "{}", true)
		expectAfter("_work.b.1", "", true)
		expectAfter("_work.a.1", "", false)
		expectAfter("_work.a.1", "{}", true)

		report(custom.ReplicaID("rebuilt"))
		expectAfter("_work.a.2", "{}", false)
	})
}
