package acceptance

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/client"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// While the preferred writer is frozen, the Go client and commands see no failure for reads and for
// changes with an id. Plain requests time out until the server drops the writer; the test logs how
// long that took. When the writer resumes, the requests in its buffers change nothing.
func TestFrozenPreferredWriter_CallersSeeNoFailure(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := joinURLs(startDeployedCluster(t))
	var replicas []*program
	for range 2 {
		replicas = append(replicas, serveProcess(t, url, "declare", "--replicas", "3"))
	}
	load := startWriteLoad(t, url)
	writer := replicas[waitBusiest(t, replicas)]
	load.end()
	nc := natstest.Connect(t, url)

	writer.freeze()
	frozen := time.Now()
	observing, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop()
	var last [8]*wire.Declaration
	for i := range last {
		callers.Go(func() {
			for n := 0; observing.Err() == nil; n, _ = n+1, <-time.After(50*time.Millisecond) {
				ctx, cancel := context.WithTimeout(t.Context(), startLimit)
				hive, state := fmt.Sprint("h", i), []wire.State{wire.Up, wire.Paused}[n%2]
				set, err := client.Declare(nc).Set(client.WithRequestID(ctx, fmt.Sprint("r", n)), hive, "a", wire.Set{State: state})
				if err == nil {
					last[i], err = client.Declare(nc).View(ctx, hive)
				}
				if cancel(); err != nil || !set.Changed || last[i].Revision != set.Revision {
					t.Errorf("change %d of %s: %v; it returned %+v, and a read %+v", n, hive, err, set, last[i])
					return
				}
			}
		})
	}
	commands := []*program{
		launch(t, "declare", "set", "own1", "agent0", "--state", "offline", "--id", "once", "--timeout", "20s", "--nats", url),
		launch(t, "declare", "view", "own0", "--timeout", "20s", "--nats", url),
	}
	var lastLost time.Duration // since the freeze
	for answered := 0; answered < 100 && time.Since(frozen) < time.Minute; answered++ {
		sent := time.Since(frozen)
		if _, err := tryRequest(nc, 500*time.Millisecond, "muster.declare.schema", ""); err != nil {
			lastLost, answered = sent, 0
		}
	}
	if t.Logf("requests were lost for %v", lastLost); lastLost == 0 || time.Since(frozen) >= time.Minute {
		t.Error("want requests to be lost at first, and then to be answered again")
	}
	for _, p := range commands {
		if code := p.waitExit(startLimit); code != 0 {
			t.Errorf("%s exited with %d: %s", p, code, p.err)
		}
	}
	stop()
	callers.Wait()

	writer.signal(syscall.SIGCONT)
	natstest.Eventually(t, startLimit, "the writer has reconnected", func() bool { return strings.Count(writer.err.String(), "msg=connected") > 1 })
	for i, want := range last {
		if got := mustRequest(t, nc, fmt.Sprint("muster.declare.view.h", i), "").mustSucceed(t); want != nil && got.Revision != want.Revision {
			t.Errorf("h%d is at revision %d, but the last acknowledged one is %d", i, got.Revision, want.Revision)
		}
	}
}
