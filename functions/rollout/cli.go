package rollout

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// This file defines how rollouts appear in the muster command: the help and examples of the rollout
// subcommands, and the rollouts section of "muster status".

// aliases maps two names in the API to the words that the command line shows and also accepts.
// "return" is both an op and a value of on_failure; "max_off" is a request field.
var aliases = map[string]string{wire.OnFailureReturn: "rollback", "max_off": "max_unhealthy"}

// namedCommand describes the subcommands whose only argument is a rollout's name.
var namedCommand = spec.Command{Examples: []string{"web-v2"}, Aliases: aliases}

// startCommand describes "muster rollout start". Help is keyed by the JSON field of the request.
var startCommand = spec.Command{
	Examples: []string{
		`web-v2 --select zone=b --agents '{"web":{"patch":{"env":{"VERSION":"2"}}}}' --steps 1,10%,100% --max-unhealthy 2`,
		`web-v3 --all --agents '{"web":{"state":"up","config":{"command":["/opt/web/v3"]}}}' --dry-run`,
	},
	Help: map[string]string{
		"select":      "Change the hives that have all of these labels.",
		"hives":       "Change these hives.",
		"all":         "Change every declared hive.",
		"agents":      "The change: a state, a config or a patch for each agent, as in declare apply.",
		"exclude":     "Leave these hives out of the selection.",
		"steps":       "How many hives are changed by the end of each step; the last is 100% (default: one step).",
		"max_off":     "The failure budget: how many changed hives may be unhealthy at once. The rollout fails when this many have failed (default 1).",
		"healthy_for": "How long a hive must stay in sync to count as healthy (default 30s).",
		"deadline":    "The progress deadline: a changed hive fails after being unhealthy for this long in total (default 5m).",
		"on_failure":  "What to do when the rollout fails: halt or rollback (default halt).",
	},
	Timeout: 30 * time.Second,
	Aliases: aliases,
}

// statusSection describes the rollouts section of "muster status".
var statusSection = &spec.StatusSection{Title: "rollouts", More: "muster rollout list", Ops: []string{"list", "status"}, Look: summarize}

// summarize builds the rollouts section: the number of rollouts in each state, and the progress of
// the first few that have not ended. call sends a request to an op of the rollout function.
func summarize(ctx context.Context, call spec.AskOp) (section spec.Summary, err error) {
	summary, err := fetchSummary(ctx, call)
	if err != nil {
		return section, err
	}
	for _, state := range stateLabels() {
		if n := summary.Counts[state]; n > 0 {
			section.Counts = append(section.Counts, spec.Count{State: state, N: n, Grade: fleet.GradeRollout(wire.RolloutStage(state))})
		}
	}
	for _, line := range summary.Unfinished {
		finding := spec.Finding{Name: line.Rollout, State: stateLabel(line), Grade: fleet.GradeRollout(line.State), More: "muster rollout status " + line.Rollout}
		if line.Error == "" { // otherwise the rollout's record is corrupt
			var s wire.RolloutStatus
			if err := call(ctx, "status", nil, &s, line.Rollout); err != nil {
				return section, err
			}
			finding.Detail = fmt.Sprintf("%d of %d done; %s", s.Done, s.Hives, cmp.Or(s.Message, "waits for "+cmp.Or(s.WaitingFor, "nothing")))
		}
		section.Findings = append(section.Findings, finding)
	}
	return section, nil
}

// fetchSummary returns the summary from the first page of rollout.list. A replica of an older
// Muster release sends no summary; in that case fetchSummary reads all pages and computes it.
func fetchSummary(ctx context.Context, call spec.AskOp) (*wire.RolloutSummary, error) {
	var lines []wire.RolloutLine
	for page := (wire.Page{Limit: 1}); ; page.Limit = 0 { // limit 0 selects the default page size
		var list wire.Rollouts
		if err := call(ctx, "list", page, &list); err != nil || list.Summary != nil {
			return list.Summary, err
		}
		if lines, page.After = append(lines, list.Rollouts...), list.Next; page.After == "" {
			return summaryOf(lines), nil
		}
	}
}
