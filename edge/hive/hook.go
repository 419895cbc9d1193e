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
	"strings"

	command "muster/edge/hook"
)

// owner is whose commands a hive's are.
func owner(hive, line string) string { return command.Owner("hive", hive, line) }

// hook runs the operator's command for one changed agent and returns what went wrong, "" for nothing. The command gets
// MUSTER_HIVE, MUSTER_AGENT and MUSTER_STATE, and reads the agent's config, {} for none. What it prints goes to out.
func hook(ctx context.Context, out io.Writer, line, hive string, a action, config string, env ...string) string {
	c := commandFor(line, hive, a, config, env...)
	c.Out = out
	return textOf(command.Run(ctx, c))
}

func commandFor(line, hive string, a action, config string, env ...string) command.Command {
	return command.Command{
		Line:  line,
		Env:   append(env, "MUSTER_HIVE="+hive, "MUSTER_AGENT="+a.agent, "MUSTER_STATE="+string(a.state)),
		Stdin: []byte(cmp.Or(config, "{}")), Owner: owner(hive, line),
	}
}

// textOf is an error as a report can hold it, "" for none.
func textOf(err error) string {
	if err == nil {
		return ""
	}
	return strings.ToValidUTF8(err.Error(), "")
}

func (c Config) carryOut(ctx context.Context, a action, config string, env ...string) string {
	if c.OnChange == "" {
		return ""
	}
	return hook(ctx, cmp.Or[io.Writer](c.Output, os.Stderr), c.OnChange, c.Name, a, config, env...)
}

// revisionName is the variable that tells the next process which agent of its name a command was for.
const revisionName = "MUSTER_REVISION"

// hookEnv returns the variables that a hook gets in addition to those set by commandFor.
func (h *Hive) hookEnv(a *agent) []string {
	return []string{revisionName + "=" + strconv.FormatUint(a.had, 10), "MUSTER_ADDRESS=" + h.address}
}

// runCheck runs the --check command. A timeout is inconclusive.
func runCheck(ctx context.Context, c command.Command) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	err := command.Check(ctx, c)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("no answer within %v", lookLimit)
	}
	return err
}

// endOrphans ends the commands that an earlier process left under way. Their agents wait for that, but not for checks.
func (h *Hive) endOrphans(ctx context.Context) {
	if h.Check != "" && h.Check != h.OnChange {
		for _, o := range command.Orphans(owner(h.Name, h.Check)) {
			h.tasks.Go(o.End)
		}
	}
	orphans := map[string][]command.Orphan{} // by agent: two hives of the name may have died
	for _, o := range command.Orphans(owner(h.Name, h.OnChange)) {
		agent := o.Getenv("MUSTER_AGENT")
		orphans[agent] = append(orphans[agent], o)
	}
	for agent, left := range orphans {
		had := uint64(math.MaxUint64) // the oldest counts
		for _, o := range left {
			h.Log.Warn("ending a command that an earlier process of this hive left under way", "agent", agent, "state", o.Getenv("MUSTER_STATE"))
			revision, _ := strconv.ParseUint(o.Getenv(revisionName), 10, 64)
			had = min(had, revision)
		}
		h.change(ctx, h.plan.inherit(agent, had, h.now()), func(context.Context) string {
			for _, o := range left {
				o.End()
			}
			return ""
		})
	}
}
