package call

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

// withNewOp is a program with a made-up op, to show that commands are generated for any op.
var withNewOp = clitest.Of[struct{}](Ops([]spec.Function{{Name: "power", Ops: []spec.Op{spec.NewOp[struct {
	Mode    string           `json:"mode" jsonschema:"enum=soft,enum=hard"`
	Timeout int              `json:"timeout,omitzero"`
	Boards  []wire.Baseboard `json:"boards,omitzero"`
}, struct{}](spec.Op{Name: "cycle", IDs: []string{"hive"}, Changes: true, Description: `costs ${money} and "time"`}, nil)}}}))

// startResponder starts a NATS server on which handler receives the requests of the made-up op.
func startResponder(t *testing.T, handler nats.MsgHandler) *natstest.Node {
	t.Helper()
	node := natstest.StartOne(t, natstest.WithoutJetStream()) // a server of its own, because a test stops it
	nc := natstest.Connect(t, node.URL())
	if _, err := nc.Subscribe("muster.power.cycle.*", handler); err != nil || nc.Flush() != nil {
		t.Fatal("subscribe:", err)
	}
	return node
}

func TestOps_NewOpGetsACommand(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		help := withNewOp.Run("power", "cycle", "--help")
		for _, want := range []string{`Costs ${money} and "time".`, "muster power cycle h1 --mode soft\n", "--mode=soft|hard", "--body-timeout=N", "--hives"} {
			if !strings.Contains(help.Out, want) {
				t.Errorf("no %q in %+v", want, help)
			}
		}
		node := startResponder(t, func(m *nats.Msg) { _ = m.Respond(m.Data) })
		file := clitest.Write(t, filepath.Join(t.TempDir(), "body.yml"), "mode: hard\ntimeout: 1")
		r := withNewOp.Run("power", "cycle", "h1", "-f", file, "--body-timeout=3", "--boards=p:s,p:t", "-o", "table", "--nats", node.URL())
		if want := (clitest.Result{Out: "boards   p:s, p:t\nmode     hard\ntimeout  3\n"}); r != want {
			t.Errorf("%+v", r)
		}
	})
}

func TestMultiHive_AbortedRunReportsEveryHive(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var hives []string
		for i := range 1000 {
			hives = append(hives, fmt.Sprint("h", i))
		}
		for code, timeout := range map[int]string{cli.Unavailable: "500ms", cli.Interrupted: "30s"} {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var asked atomic.Int64
			var node atomic.Pointer[natstest.Node]
			node.Store(startResponder(t, func(m *nats.Msg) {
				if n := asked.Add(1); n == 100 && code == cli.Interrupted {
					interrupt()
				} else if n == 100 {
					node.Load().Stop()
				}
				_ = m.Respond([]byte("{}"))
			}))
			var out, errs clitest.Output
			args := []string{"power", "cycle", "--hives", strings.Join(hives, ","), "--timeout", timeout, "--nats", node.Load().URL()}
			got := withNewOp(ctx, args, cli.Streams{Out: &out, Err: &errs})
			done, unknown, not := strings.Count(out.String(), "{}\n"), strings.Count(out.String(), wire.Unknown), strings.Count(out.String(), wire.NotApplied)
			if got != code || done+unknown+not != 1000 || not < 800 || int(asked.Load()) > done+unknown || code == cli.Interrupted && unknown > 0 {
				t.Errorf("exit %d, want %d; %d requests were sent; done %d, unknown %d, not applied %d\n%s", got, code, asked.Load(), done, unknown, not, &errs)
			}
		}
	})
}
