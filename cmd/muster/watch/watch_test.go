package watch

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/serve"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
)

// An interrupted watch must fail, because a script takes success to mean that the rack has joined.
func TestWatchRack_InterruptIsNotSuccess(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		w := muster.Start(t, "watch", "rack", "r2", "--nats", node.URL())
		natstest.Eventually(t, 20*time.Second, "the rack is shown", func() bool { return strings.Contains(w.Out.String(), "r2 uninitialized") })
		if code := w.Stop(t); code != cli.Interrupted {
			t.Errorf("exit %d, want %d", code, cli.Interrupted)
		}
	})
}

func TestWatchHive_PrintsARepeatedErrorOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		w := muster.Start(t, "watch", "hive", "h1", "--nats", node.URL())
		nc := natstest.Connect(t, node.URL())
		natstest.Eventually(t, 20*time.Second, "the status is requested again", func() bool {
			stats := struct {
				Endpoints []struct {
					Name        string `json:"name"`
					NumRequests int    `json:"num_requests"`
				} `json:"endpoints"`
			}{}
			m, err := nc.Request("$SRV.STATS.muster-declare", nil, time.Second)
			if err != nil || json.Unmarshal(m.Data, &stats) != nil {
				return false
			}
			for _, e := range stats.Endpoints {
				if e.Name == "status" && e.NumRequests > 2 {
					return true
				}
			}
			return false
		})
		stderr := w.Err.String()
		lines := strings.Split(stderr, "\n")
		if !strings.Contains(stderr, "HiveNotDeclared") || len(slices.Compact(slices.Clone(lines))) < len(lines) { // a different error may come between two repeats
			t.Errorf("standard error is %q", stderr)
		}
	})
}

func TestWatchHive_Causes(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		w := muster.Start(t, "watch", "hive", "h1", "--causes", "--nats", node.URL())
		natstest.Eventually(t, 20*time.Second, "the cause is shown", func() bool {
			muster.Run("call", "--nats", node.URL(), "--id", "why-1", "declare.set.h1.a", `{"state":"up"}`)
			return strings.Contains(w.Out.String(), "h1 revision 2 at ") && strings.Contains(w.Out.String(), "requestid=why-1")
		})
		w.Stop(t)
	})
}

// muster runs a command line with this package's commands and the others that the tests need.
var muster = clitest.Of[struct {
	Serve serve.Command `cmd:""`
	Call  call.Command  `cmd:""`
	Watch Command       `cmd:""`
}](kong.Vars(builtin.Vars()))

func TestMain(m *testing.M) { clitest.Main(m, nil) }
