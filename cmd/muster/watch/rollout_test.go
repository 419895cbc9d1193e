package watch

import (
	"strings"
	"testing"

	"muster/cmd/muster/internal/progress"
	"muster/wire"
)

func TestWatchRollout_TranslatesOnlyOnATerminal(t *testing.T) {
	status := wire.RolloutStatus{
		Rollout: "v2", State: wire.RolloutHalted, Step: 2, Hives: 10,
		RolloutCounts: wire.RolloutCounts{Done: 4, Back: 2, Off: 3, LeftAlone: 1},
		Worst:         []wire.RolloutHive{{Hive: "h1", Why: wire.HiveOff, Error: "no port"}},
	}
	render := func(width func() int) string {
		var out strings.Builder
		p := &progress.Painter{Out: &out, Width: width}
		p.Paint(rolloutProgress(status, p.IsTerminal()))
		return strings.TrimPrefix(out.String(), "\x1b[J")
	}
	const wantTerminal = `v2 halted step=2
done        [############..................] 4/10
rolled back [######........................] 2/10
out of sync [#########.....................] 3/10
skipped     [###...........................] 1/10
h1 out of sync: "no port"
to continue: muster rollout resume v2
to roll it back: muster rollout rollback v2
to end it without a rollback: muster rollout cancel v2
`
	if got := render(func() int { return 80 }); got != wantTerminal {
		t.Errorf("on a terminal: got\n%s\nwant\n%s", got, wantTerminal)
	}
	const wantPipe = `v2 halted step=2 done=4/10 back=2/10 off=3/10 left=1/10
  h1 off: "no port"
  to continue: muster rollout resume v2
  to roll it back: muster rollout rollback v2
  to end it without a rollback: muster rollout cancel v2
`
	if got := render(nil); got != wantPipe {
		t.Errorf("in a pipe: got\n%s\nwant\n%s", got, wantPipe)
	}
}
