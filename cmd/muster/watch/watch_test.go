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

// Whoever goes on once a rack has joined must not do so after Ctrl-C.
func TestWatchRack_InterruptedIsNotJoined(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		w := muster.Start(t, "watch", "rack", "r2", "--nats", node.URL())
		natstest.Eventually(t, 20*time.Second, "it shows the rack", func() bool { return strings.Contains(w.Out.String(), "r2 uninitialized") })
		if code := w.Stop(t); code != cli.Interrupted {
			t.Errorf("exit %d, want %d", code, cli.Interrupted)
		}
	})
}

func TestWatchHive_SaysAnErrorOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		w := muster.Start(t, "watch", "hive", "h1", "--nats", node.URL())
		nc := natstest.Connect(t, node.URL())
		natstest.Eventually(t, 20*time.Second, "it is looked again", func() bool {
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
		said := w.Err.String()
		lines := strings.Split(said, "\n")
		if !strings.Contains(said, "HiveNotDeclared") || len(slices.Compact(slices.Clone(lines))) < len(lines) { // another one may come between
			t.Errorf("it says %q", said)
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
