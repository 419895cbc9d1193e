package acceptance

import (
	"strings"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The role "dead" may list, show and replay dead triggers. `muster dead` is part of package main, so
// this test needs real processes.
func TestPerms_DeadCommand(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, format := range userFormats {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			s := startAuthServer(t, format, "", "function:all", "trigger", "dead")
			launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
			useTriggers(t, s.connect("trigger.trigger"))
			dead := func(args ...string) string {
				p := launch(t, s.argsAs("dead.dead", append([]string{"dead"}, args...)...)...)
				if code := p.waitExit(startLimit); code != 0 || strings.Contains(strings.ToLower(p.err.String()), "violation") {
					t.Errorf("muster dead %v: exit %d, %s", args, code, p.err)
				}
				return p.out.String()
			}
			all := len(wire.Triggerable())
			natstest.Eventually(t, startLimit, "the triggers are dead", func() bool { return strings.Count(dead("list"), "\n") == all })
			if out := dead("show", "1"); !strings.Contains(out, `{"nothing":1}`) {
				t.Errorf("show printed %s", out)
			}
			if out := dead("replay", "--all"); strings.Count(out, "\n") != all {
				t.Errorf("replay printed %s", out)
			}
			natstest.Eventually(t, startLimit, "the replayed triggers are dead again", func() bool {
				out := dead("list")
				return strings.Count(out, "\n") == all && !strings.HasPrefix(out, "1 ")
			})
		})
	}
}
