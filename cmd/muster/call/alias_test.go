package call

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
	"muster/runtime/spec"
)

type aliasedRequest struct {
	MaxOff    int               `json:"max_off,omitzero"`
	OnFailure string            `json:"on_failure,omitzero" jsonschema:"enum=halt,enum=return"`
	Note      string            `json:"note,omitzero"`
	Labels    map[string]string `json:"labels,omitzero"`
}

var aliased = clitest.Of[struct{}](Ops([]spec.Function{{Name: "power", Ops: []spec.Op{spec.NewOp[aliasedRequest, struct{}](spec.Op{
	Name: "cycle", IDs: []string{"rack"},
	Command: spec.Command{Aliases: map[string]string{"cycle": "reboot", "max_off": "max_unhealthy", "return": "rollback"}},
}, nil)}}}))

func TestAliases_AreSentAsWireNames(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := startResponder(t, func(m *nats.Msg) { _ = m.Respond(m.Data) }).URL()
		file := func(name, text string) string {
			return "--file=" + clitest.Write(t, filepath.Join(t.TempDir(), name), text)
		}
		const both = `{"max_off":2,"on_failure":"return"}`
		for _, c := range []struct {
			args []string
			want string
		}{
			{[]string{"reboot", "r1", "--max-unhealthy=2", "--on-failure=rollback"}, both},
			{[]string{"cycle", "r1", "--max-off=2", "--on-failure=return"}, both},
			{[]string{"reboot", "r1", file("a.yaml", "max_unhealthy: 2\non_failure: rollback")}, both},
			{[]string{"cycle", "r1", file("a.json", `{"max_unhealthy": 2, "on_failure": "rollback"}`)}, both},
			{[]string{"cycle", "r1", file("a.yaml", "max_unhealthy: 1\non_failure: return"), "--max-off=2"}, both},
			{ // the user's own text is not translated
				[]string{"reboot", "r1", file("a.yaml", "note: rollback\nlabels: {max_unhealthy: rollback}")},
				`{"labels":{"max_unhealthy":"rollback"},"note":"rollback"}`,
			},
		} {
			if r := aliased.Run(append([]string{"--nats", url, "power"}, c.args...)...); r != (clitest.Result{Out: c.want + "\n"}) {
				t.Errorf("%v: got %+v, want %s", c.args, r, c.want)
			}
		}
		for text, want := range map[string]string{
			"max_unhealthy: many":          "max_off must be an integer",
			"max_off: 1\nmax_unhealthy: 2": "a.yaml:2: ",
			"note: a\nmax_unhealthy: many": "a.yaml:2: ",
		} {
			if r := aliased.Run("power", "reboot", "r1", file("a.yaml", text), "--nats", url); r.Code != cli.Refused || !strings.Contains(r.Err, want) {
				t.Errorf("%q: got %+v, want %s", text, r, want)
			}
		}
		help := aliased.Run("power", "cycle", "--help").Out
		for _, want := range []string{"muster power reboot ", "--max-unhealthy=N", "--on-failure=halt|rollback"} {
			if !strings.Contains(help, want) {
				t.Errorf("no %q in %s", want, help)
			}
		}
	})
}
