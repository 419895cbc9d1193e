package fleet

import (
	"testing"

	"muster/wire"
)

func TestInSyncNeedsRecentMatchingEvidence(t *testing.T) {
	type input struct {
		Hive
		want Declared
		got  Reported
	}
	for name, c := range map[string]struct {
		change      func(*input)
		hive, agent Cause
	}{
		"matching report":       {func(*input) {}, InSync, InSync},
		"no report":             {func(in *input) { in.HasReport = false }, Silent, Silent},
		"stale report":          {func(in *input) { in.Age++ }, Silent, Silent},
		"duplicate hive":        {func(in *input) { in.Problem = "duplicate" }, HiveProblem, HiveProblem},
		"another agent changed": {func(in *input) { in.Revision++ }, Behind, InSync},
		"agent not listed":      {func(in *input) { in.got = Reported{} }, InSync, WrongState},
		"agent error":           {func(in *input) { in.got.Error = "exit status 1" }, InSync, AgentError},
		"old config":            {func(in *input) { in.got.ConfigHash = "b" }, InSync, WrongConfig},
		"corrupt declaration":   {func(in *input) { in.want.State = "" }, InSync, Unreadable},
		"predecessor reported":  {func(in *input) { in.Revision, in.want.Replaces = 9, 8 }, Behind, WrongState},
		"copied replaces":       {func(in *input) { in.want.Replaces = 500 }, InSync, InSync},
		"destroyed, config dropped": {func(in *input) {
			in.want, in.got.State = Declared{State: wire.Destroyed}, wire.Destroyed
		}, InSync, InSync},
	} {
		in := input{
			Hive{Revision: 7, HasReport: true, Follows: 7, Age: wire.ReportStale},
			Declared{State: wire.Up, ConfigHash: "a"}, Reported{State: wire.Up, ConfigHash: "a"},
		}
		c.change(&in)
		if hive, agent := in.Check(), in.Agent(in.want, in.got); hive != c.hive || agent != c.agent {
			t.Errorf("%s: causes are %d and %d, want %d and %d", name, hive, agent, c.hive, c.agent)
		}
	}
}
