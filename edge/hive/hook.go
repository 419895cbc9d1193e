package hive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strconv"

	"muster/edge/hive/internal/plan"
	"muster/edge/hook"
)

// This file runs the operator's hooks: --on-change applies a state to an agent, and --check is the
// agent's health check.

// owner returns the tag that the named hive puts on every process that it starts for the shell
// command line, so that a restarted hive can find those processes.
func owner(hive, line string) string { return hook.Owner("hive", hive, line) }

// runHook runs a command for a change and returns its error text, or "" on success. The command's
// output goes to out.
func runHook(ctx context.Context, out io.Writer, line, hive string, a plan.Action, config string, env ...string) string {
	c := commandFor(line, hive, a, config, env...)
	c.Out = out
	return plan.ErrorText(hook.Run(ctx, c))
}

// commandFor builds the command for an action. The command receives MUSTER_HIVE, MUSTER_AGENT and
// MUSTER_STATE in addition to env, and the agent's config on standard input ({} if it has none).
func commandFor(line, hive string, a plan.Action, config string, env ...string) hook.Command {
	return hook.Command{
		Line:  line,
		Env:   append(env, "MUSTER_HIVE="+hive, "MUSTER_AGENT="+a.Agent, "MUSTER_STATE="+string(a.State)),
		Stdin: []byte(cmp.Or(config, "{}")), Owner: owner(hive, line),
	}
}

// runOnChange runs the --on-change command, if there is one, and returns its error text.
func (c Config) runOnChange(ctx context.Context, a plan.Action, config string, env ...string) string {
	if c.OnChange == "" {
		return ""
	}
	return runHook(ctx, cmp.Or[io.Writer](c.Output, os.Stderr), c.OnChange, c.Name, a, config, env...)
}

// revisionVar is the environment variable that holds the latest revision of the declaration that
// the agent's files on this host may belong to. If the hive dies during a command, the next hive
// process reads the variable from the orphaned command. The revision shows whether that command
// worked on the current agent or on a destroyed agent with the same name.
const revisionVar = "MUSTER_REVISION"

// hookEnv returns the variables that a hook gets in addition to those set by commandFor.
func (h *Hive) hookEnv(dataRevision uint64) []string {
	return []string{revisionVar + "=" + strconv.FormatUint(dataRevision, 10), "MUSTER_ADDRESS=" + h.address}
}

// runCheck runs the --check command. It returns nil if the check passed, a [hook.CheckFailure] if
// it failed, and any other error, as after a timeout, if it was inconclusive.
func runCheck(ctx context.Context, c hook.Command) error {
	ctx, cancel := context.WithTimeout(ctx, plan.CheckTimeout)
	defer cancel()
	err := hook.Check(ctx, c)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("timed out after %v", plan.CheckTimeout)
	}
	return err
}

// stopOrphans stops the commands that were still running when an earlier hive process died. An
// agent's next change waits until the agent's orphaned --on-change commands have exited. It does
// not wait for orphaned --check commands.
func (h *Hive) stopOrphans(ctx context.Context) {
	if h.Check != "" && h.Check != h.OnChange {
		for _, o := range hook.Orphans(owner(h.Name, h.Check)) {
			h.tasks.Go(o.Stop)
		}
	}
	orphans := map[string][]hook.Orphan{} // by agent; an agent can have orphans from several earlier hive processes
	for _, o := range hook.Orphans(owner(h.Name, h.OnChange)) {
		agent := o.Getenv("MUSTER_AGENT")
		orphans[agent] = append(orphans[agent], o)
	}
	for agent, commands := range orphans {
		oldestRevision := uint64(math.MaxUint64)
		for _, o := range commands {
			h.Log.Warn("stopping a command that an earlier process of this hive left running", "agent", agent, "state", o.Getenv("MUSTER_STATE"))
			revision, _ := strconv.ParseUint(o.Getenv(revisionVar), 10, 64)
			oldestRevision = min(oldestRevision, revision)
		}
		// Run the termination as a change of the agent, so that no other change starts until it
		// ends.
		h.runChange(ctx, h.plan.InheritChange(agent, oldestRevision, h.now()), func(context.Context) string {
			for _, o := range commands {
				o.Stop()
			}
			return ""
		})
	}
}
