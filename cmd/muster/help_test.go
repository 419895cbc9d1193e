package main

import (
	"reflect"
	"strings"
	"testing"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/serve"
)

func TestHelp(t *testing.T) {
	top := muster.Run("--help")
	if top.Code != cli.OK || top.Err != "" {
		t.Errorf("muster --help: %+v", top)
	}
	if bare := muster.Run(); bare != top {
		t.Errorf("muster alone prints something else than muster --help: %+v", bare)
	}
	expectHelpContains(t, top, "muster up", "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable")
	expectHelpContains(t, top, "sled Run on a sled", "sled unlock Prove")
	fields := reflect.VisibleFields(reflect.TypeFor[commands]())
	for _, f := range fields {
		name := strings.ToLower(f.Name)
		expectHelpContains(t, top, "\n  "+name)
		page := muster.Run(name, "--help")
		if page.Code != cli.OK || page.Err != "" || !strings.HasPrefix(page.Out, "Usage: muster "+name) {
			t.Errorf("muster %s --help: %+v", name, page)
		}
		for line := range strings.Lines(page.Out) {
			if len([]rune(line)) > 81 {
				t.Errorf("muster %s --help: a line of %d characters: %s", name, len(line), line)
			}
		}
		if _, ok := f.Type.FieldByName("Flags"); ok {
			expectHelpContains(t, page, "--nats=URL", "$NATS_URL", "--creds=FILE", "$NATS_CREDS", "--context=NAME", "$NATS_CONTEXT")
		}
	}
	expectHelpContains(t, muster.Run("call", "--help"), "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable", "Muster-Request-Id")
	expectHelpContains(t, muster.Run("up", "--help"), "127.0.0.1:4222", ".muster", serve.HTTPDefault)
	expectHelpContains(t, muster.Run("serve", "--help"), serve.HTTPDefault, "SIGTERM")
	expectHelpContains(t, muster.Run("hive", "--help"), "MUSTER_HIVE, MUSTER_AGENT and MUSTER_STATE")
	expectHelpContains(t, muster.Run("sled", "--help"), "--part=P", "--serial=S", "--store=DIR", "--on-start=CMD", "--on-network=CMD", "--http=ADDR", "sled unlock", "MUSTER_SUBNET")
	expectHelpContains(t, muster.Run("sled", "unlock", "--help"), "--part=P", "--timeout=10s", "never the secret")
	expectHelpContains(t, muster.Run("bench", "--help"), "muster_bench", "(default 3s)")
}

// expectHelpContains fails the test unless the help page contains each of texts, ignoring line
// wrapping.
func expectHelpContains(t *testing.T, page clitest.Result, texts ...string) {
	t.Helper()
	flat := strings.Join(strings.Fields(page.Out), " ")
	for _, text := range texts {
		if !strings.Contains(page.Out, text) && !strings.Contains(flat, text) {
			t.Errorf("%q is not in:\n%s", text, page.Out)
		}
	}
}
