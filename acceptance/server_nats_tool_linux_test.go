package acceptance

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"muster/internal/testing/tier"
)

// The nats tool rewrites a context from the fields that it knows.
func TestServer_LoginAfterTheNATSToolEditedTheContext(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, nats := startServerCluster(t, 1), natsTool(t)
	run := func(program string, args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+c.path("config"))
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", args[0], err, out)
		}
		return string(out)
	}
	for _, role := range []string{"operator:alice", "admin:ann"} {
		name := "muster-" + strings.ReplaceAll(role, ":", "-")
		file := c.path("config/nats/context/" + name + ".json")
		run(musterBinary(), "login", c.asAdmin("user", "add", role))
		run(nats, "context", "add", name, "--description", "production", "--colors", "red")
		run(musterBinary(), "declare", "list")
		c.refused(2, "is the context of "+role, "login", c.asAdmin("user", "add", role+"2"), "--out", file)

		c.asAdmin("user", "revoke", role)
		run(musterBinary(), "login", c.asAdmin("user", "add", role))
		if reply := run(nats, "req", "muster.declare.list", "{}", "--timeout", "30s"); !strings.Contains(reply, `"hives"`) {
			t.Errorf("the reply is %s", reply)
		}
		if text := filesUnder(t, file)[file]; !strings.Contains(text, `"red"`) {
			t.Errorf("the login dropped a setting: %s", text)
		}
	}
}
