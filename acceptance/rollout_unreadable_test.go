package acceptance

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestRollout_ABrokenHiveKeepsItsSlotWhileItsDeclarationIsUnreadable(t *testing.T) {
	tier.Slow(t)
	const changed = `{"agents":{"web":{"state":"up","config":{"v":2}}}}`
	for name, corrupt := range map[string]string{
		"record":          `{"agents":null}`,
		"text agent":      `{"agents":{"web":"up"}}`,
		"null agent":      `{"agents":{"web":null}}`,
		"state":           strings.Replace(changed, "up", "sideways", 1),
		"duplicate field": strings.Replace(changed, `"v":2`, `"v":2,"v":2`, 1),
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				a, _ := startSeriesFixture(t, 3, 2)
				a.begin("r", webVersion(2), `"healthy_for":"100ms","deadline":"10s","on_failure":"return"`).mustDecode(t, &wire.RolloutStarted{})
				a.waitStatus("a change", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000 to be healthy" })
				a.put(wire.BucketWanted, "h00000", corrupt)
				s := a.waitStatus("the rollback to halt", func(s wire.RolloutStatus) bool { return s.RollbackFailure != "" || s.State == wire.RolloutReturned })
				if s.State != wire.RolloutHalted || s.Failed != 1 || s.Back != 0 || !strings.Contains(s.RollbackFailure, "cannot be read") {
					t.Fatalf("%+v", s)
				}
				a.put(wire.BucketWanted, "h00000", changed)
				if s = a.rollBack("r"); s.Back != 1 || s.LeftAlone != 0 {
					t.Errorf("after the repair: %+v", s)
				}
				a.checkVersions("111")
			})
		})
	}
}

// makeUnreadable overwrites a hive's declaration, and returns a function that repairs it.
func (a *fakeFleet) makeUnreadable(hive string) (repair func()) {
	a.t.Helper()
	js, _ := jetstream.New(a.nc) // fails only for invalid options
	bucket, err := js.KeyValue(a.t.Context(), wire.BucketWanted)
	if err != nil {
		a.t.Fatal(err)
	}
	valid, err := bucket.Get(a.t.Context(), hive)
	if err != nil {
		a.t.Fatal(err)
	}
	a.put(wire.BucketWanted, hive, `{"agents":null}`)
	return func() { a.put(wire.BucketWanted, hive, string(valid.Value())) }
}

func TestApps_UnreadableDeclaration(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		serveProcess(t, url, "declare", "rollout", "app")
		var started atomic.Pointer[fakeFleet]
		a := startFakeFleet(t, url, 3, func(n int, _ bool, _ time.Duration) string {
			if a := started.Load(); a != nil && strings.Contains(string(a.hives[n].agents["web"].Config), "bad") { // its lock is held
				return "exit status 1"
			}
			return ""
		})
		started.Store(a)
		for i := range 3 {
			a.mu.Lock()
			a.hives[i].features = []string{wire.FeatureRunner}
			a.mu.Unlock()
			setLabel(t, a.nc, fakeHiveName(i), "role", "web")
		}
		apply := func(version string) {
			def := webApp(`{"command":["` + version + `"]}`)
			def.Rollout.Deadline = "5s"
			applyApp(t, a.nc, "web", def)
		}
		apply("good")
		waitApp(t, a.nc, "web", appIs(wire.AppHealthy, 1, 3))

		// A broken hive keeps the failure budget, through a second version too.
		apply("bad")
		waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool { return strings.Contains(s.Message, "h00000 to be healthy") })
		repair := a.makeUnreadable("h00000")
		waitApp(t, a.nc, "web", appIs(wire.AppFailed, 2, 2))
		apply("bad again")
		if s := waitApp(t, a.nc, "web", appIs(wire.AppFailed, 3, 2)); !strings.Contains(s.Message, "repair the declaration of h00000") {
			t.Error(s.Message)
		}
		a.mu.Lock()
		if changes := a.hives[1].changes + a.hives[2].changes; changes != 2 {
			t.Errorf("the other hives were changed %d times; want only version 1 on each", changes)
		}
		a.mu.Unlock()
		repair()
		waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool {
			return s.Healthy == 3 && strings.HasSuffix(s.Message, "rolled back to version 1")
		})

		// A rollback that has halted at the hive is advised again after the repair.
		apply("bad once more")
		waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool { return strings.Contains(s.Message, "h00000 to be healthy") })
		repair = a.makeUnreadable("h00000")
		waitApp(t, a.nc, "web", appIs(wire.AppFailed, 4, 2))
		repair()
		waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool { return strings.Contains(s.Message, "muster app rollback web") })
		mustRequest(t, a.nc, "muster.app.rollback.web", "").mustDecode(t, &wire.AppChanged{})
		waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool { return s.Healthy == 3 })

		// A healthy hive is skipped, and catches up after its repair.
		repair = a.makeUnreadable("h00001")
		apply("better")
		version := waitApp(t, a.nc, "web", func(s *wire.AppStatus) bool { return s.State == wire.AppDegraded && s.Good > 4 }).Good
		<-time.After(2 * time.Minute)
		repair()
		waitApp(t, a.nc, "web", appIs(wire.AppHealthy, version, 3))
	})
}
