package acceptance

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// shipApp applies a version of webapp as the app "web", with the program as a file and a secret.
func (o *observer) shipApp(program, version, deadline string) {
	o.t.Helper()
	config := strings.TrimSuffix(strings.TrimPrefix(o.agent(version), `{"state":"up","config":`), "}")
	config = strings.Replace(config, fmt.Sprintf(`[%q],"env":{`, o.app), `["./webapp"],"files":{"webapp":`+program+`},"env":{"TOKEN":{"secret":"token"},`, 1)
	def := webApp(config)
	def.Rollout.HealthyFor, def.Rollout.Deadline = "2s", deadline
	applyApp(o.t, o.nc, "web", def)
}

// expectApp waits for the app's state, and then requires that each hive already runs its version, or no
// process for "". What status says must be true at once.
func (o *observer) expectApp(state string, healthy int, versions ...string) {
	o.t.Helper()
	natstest.Eventually(o.t, rolloutLimit, "the app is "+state, func() bool {
		var s wire.AppStatus
		if a := o.request("app.status.web", ""); a.failure == nil {
			a.mustDecode(o.t, &s)
		}
		return s.State == state && s.Healthy == healthy
	})
	for i, version := range versions {
		if err := o.hives[i].checkRunning(version); err != nil {
			o.t.Errorf("the app is %q: %v", state, err)
		}
	}
}

// An app takes over agents that were declared by hand. Its versions overlap and fail while replicas die
// and labels change, and two hives serve throughout.
func TestObserver_AppFromTakeoverToRemoval(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	o := startObserver(t, 3)
	stopRequiring := o.requireServing(2)
	binary, err := os.ReadFile(o.app)
	if err != nil {
		t.Fatal(err)
	}
	program := strings.Replace(uploadFile(t, o.nc, binary), "}", `,"executable":true}`, 1)
	setSecret(t, o.nc, "token", "hunter22")
	for _, h := range o.hives {
		setLabel(t, o.nc, h.name, "role", "web")
	}
	waitStarted := func(version string) {
		natstest.Eventually(t, rolloutLimit, "a hive runs "+version, func() bool {
			return strings.Contains(fmt.Sprint(o.hives[0].apps(), o.hives[1].apps(), o.hives[2].apps()), version)
		})
	}

	o.shipApp(program, "v2", longDeadline)
	waitStarted("v2")
	o.shipApp(program, "v3", longDeadline)
	waitStarted("v3")
	for _, replica := range o.replicas {
		replica.signal(syscall.SIGKILL)
	}
	serveProcess(t, o.url)
	o.expectApp(wire.AppHealthy, 3, "v3", "v3", "v3")
	o.waitFindings()

	o.shipApp(program, "v4-crash", "15s")
	o.expectApp(wire.AppFailed, 3, "v3", "v3", "v3")
	o.waitFindings("web")
	o.request("app.rollback.web", "").mustSucceed(t)

	setLabel(t, o.nc, "h3", "role", "spare")
	o.hives[2].waitServing("")
	setLabel(t, o.nc, "h3", "role", "web")
	o.expectApp(wire.AppHealthy, 3, "v3", "v3", "v3")
	o.waitFindings()

	stopRequiring()
	o.request("app.remove.web", "").mustSucceed(t)
	o.expectApp("", 0, "", "", "")
}

// requireServing fails the test if fewer than n hives answer HTTP requests at any time, until
// stop is called.
func (f *webFleet) requireServing(n int) (stop func()) {
	var done sync.WaitGroup
	required, cancel := context.WithCancel(f.t.Context())
	f.t.Cleanup(done.Wait)
	done.Go(func() {
		for ; required.Err() == nil; <-time.After(50 * time.Millisecond) {
			ctx, cancel := context.WithCancel(context.Background())
			versions, serving := make(chan string, len(f.hives)), 0
			for _, h := range f.hives {
				go func() { versions <- h.get(ctx) }()
			}
			for range f.hives {
				if serving < n && <-versions != "" {
					serving++
				}
			}
			if cancel(); serving < n {
				f.t.Errorf("%d hives are serving, want at least %d", serving, n)
				return
			}
		}
	})
	return func() { cancel(); done.Wait() }
}
