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
		`web-v2 --select zone=b --agents '{"web":{"patch":{"env":{"VERSION":"2"}}}}' --steps 1,10%,100% --max-off 2`,
		`web-v3 --all --agents '{"web":{"state":"up","config":{"command":["/opt/web/v3"]}}}' --dry-run`,
	},
	Help: map[string]string{
		"select":      "Change the hives that have all of these labels.",
		"hives":       "Change these hives.",
		"all":         "Change every hive that is declared.",
		"agents":      "The change: a state, a config or a patch for each agent, as in declare apply.",
		"exclude":     "Leave these hives out of the selection.",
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
	summary, err := fetchSummary(ctx, ask)
	if err != nil {
		return all, err
	}
	for _, state := range stateLabels() {
		if n := summary.Counts[state]; n > 0 {
			all.Counts = append(all.Counts, spec.Count{State: state, N: n, Grade: gradeOf(wire.RolloutStage(state))})
		}
	}
	for _, line := range summary.Unfinished {
		found := spec.Finding{Name: line.Rollout, State: stateLabel(line), Grade: gradeOf(line.State), More: "muster rollout status " + line.Rollout}
		if line.Error == "" {
			var s wire.RolloutStatus
			if err := ask(ctx, "status", nil, &s, line.Rollout); err != nil {
				return all, err
			}
			found.Detail = fmt.Sprintf("%d of %d done; %s", s.Done, s.Hives, cmp.Or(s.Message, "waits for "+cmp.Or(s.WaitingFor, "nothing")))
		}
		all.Findings = append(all.Findings, found)
	}
	return all, nil
}

// fetchSummary takes one request, or all pages of the list if an older replica answers.
func fetchSummary(ctx context.Context, ask spec.AskOp) (*wire.RolloutSummary, error) {
	var lines []wire.RolloutLine
	for page := (wire.Page{Limit: 1}); ; page.Limit = 0 {
		var list wire.Rollouts
		if err := ask(ctx, "list", page, &list); err != nil || list.Summary != nil {
			return list.Summary, err
		}
		if lines, page.After = append(lines, list.Rollouts...), list.Next; page.After == "" {
			return summaryOf(lines), nil
		}
	}
}

func gradeOf(state wire.RolloutStage) spec.Grade {
	switch state {
	case wire.RolloutDone, wire.RolloutReturned, wire.RolloutCancelled, wire.RolloutSuperseded:
		return spec.Well
	case wire.RolloutRunning, wire.RolloutPaused, wire.RolloutReturning:
		return spec.UnderWay
	case wire.RolloutHalted:
	}
	return spec.Wrong
}
