package rollout

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

var namedCommand = spec.Command{Examples: []string{"web-v2"}}

var startCommand = spec.Command{
	Examples: []string{
		`web-v2 --select zone=b --agents '{"web":{"state":"up","config":{"version":2}}}' --steps 1,10%,100% --max-off 2`,
	},
	Help: map[string]string{
		"select":      "Change the hives that have all of these labels.",
		"hives":       "Change these hives.",
		"all":         "Change every hive that is declared.",
		"agents":      "The change: a state and perhaps a config for each agent, as in declare apply.",
		"steps":       "How many hives are changed by the end of each step; the last is 100% (default: one step).",
		"max_off":     "How many changed hives may be not healthy at once. So many failed ones fail the rollout (default 1).",
		"healthy_for": "How long a hive must be in sync to be healthy (default 30s).",
		"deadline":    "How long in all a changed hive may be not healthy before it has failed (default 5m).",
		"on_failure":  "Whether a rollout that has failed halts, or takes its changes back (default halt).",
	},
	Timeout: 30 * time.Second,
}

var glance = &spec.Glance{Title: "rollouts", More: "muster rollout list", Ops: []string{"list", "status"}, Look: summarize}

func summarize(ctx context.Context, ask spec.AskOp) (all spec.Summary, err error) {
	for page := (wire.Page{}); ; {
		var list wire.Rollouts
		if err := ask(ctx, "list", page, &list); err != nil {
			return all, err
		}
		for _, line := range list.Rollouts {
			found := spec.Finding{
				Name: line.Rollout, State: cmp.Or(string(line.State), unreadable), Grade: gradeOf(line.State), More: "muster rollout status " + line.Rollout,
			}
			if found.Grade != spec.Well && line.Error == "" {
				var s wire.RolloutStatus
				if err := ask(ctx, "status", nil, &s, line.Rollout); err != nil {
					return all, err
				}
				found.Detail = fmt.Sprintf("%d of %d done; %s", s.Done, s.Hives, cmp.Or(s.Message, "waits for "+cmp.Or(s.WaitingFor, "nothing")))
			}
			all.Add(found)
		}
		if page.After = list.Next; page.After == "" {
			return all, nil
		}
	}
}

func gradeOf(state wire.RolloutStage) spec.Grade {
	switch state {
	case wire.RolloutDone, wire.RolloutReturned:
		return spec.Well
	case wire.RolloutRunning, wire.RolloutPaused, wire.RolloutReturning:
		return spec.UnderWay
	case wire.RolloutHalted:
	}
	return spec.Wrong
}
