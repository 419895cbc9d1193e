package hive

import (
	"context"
	"fmt"
	"time"

	"muster/edge/hive/internal/plan"
	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/wire"
)

// This file holds the hive's requests for files and secrets, and its replies to requests for logs.

// runFetches starts and cancels downloads as the plan directs, and returns when to call it again (zero
// for never).
func (h *Hive) runFetches(ctx context.Context, now time.Time) time.Time {
	start, cancel, next := h.plan.DueFetches(now)
	for _, name := range cancel {
		h.cancelFetch[name]()
	}
	for _, f := range start {
		fetchCtx, stop := context.WithCancel(ctx)
		h.cancelFetch[f.Agent] = stop
		h.tasks.Go(func() {
			defer stop()
			if f.HasRun {
				h.runner.ExpectDir(f.Agent)
			}
			problem := plan.ErrorText(h.stage(fetchCtx, f.Agent, f.Config, f.Accepted))
			if problem != "" && fetchCtx.Err() == nil {
				h.Log.Warn("cannot prepare the agent's new config; will retry", "agent", f.Agent, "cause", problem)
			}
			h.post(ctx, func() {
				delete(h.cancelFetch, f.Agent)
				h.plan.FinishFetch(f.Agent, problem, h.now())
			})
		})
	}
	return next
}

// stage fetches the files and secrets of a valid config, and looks up its program.
func (h *Hive) stage(ctx context.Context, name, config string, running agentconfig.Spec) error {
	spec, _ := plan.ParseConfig(config)
	if spec.HasAssets() {
		if err := h.runner.Assets(name).Stage(ctx, spec, running, h.source); err != nil {
			return err
		}
	}
	return h.findProgram(ctx, name, config, running)
}

// findProgram returns an error if a valid config needs a new process, and its program cannot be executed.
func (h *Hive) findProgram(ctx context.Context, name, config string, running agentconfig.Spec) error {
	if h.runner.WouldKeep(name, config) {
		return nil
	}
	spec, _ := plan.ParseConfig(config)
	if err := h.runner.FindProgram(ctx, name, spec, running); err != nil {
		return fmt.Errorf("cannot start: %w", err)
	}
	return nil
}

// applyWithRunner makes a change with the runner. An accepted config may lack files, because it was
// accepted while the agent was stopped or because they were deleted or damaged. They are fetched
// first, unless the download of a newer config is in progress.
func (h *Hive) applyWithRunner(ctx context.Context, c plan.Change) error {
	spec, _ := plan.ParseConfig(c.Config)
	cache := h.runner.Assets(c.Agent)
	starts := h.Config.Run && c.State == wire.Up && spec.Command != nil
	if c.State == wire.Destroyed && h.runs != nil && wire.ValidName(c.Agent) {
		if err := h.runs.Destroy(ctx, c.Agent); err != nil {
			return err
		}
	}
	if starts && c.HasRun {
		h.runner.ExpectDir(c.Agent)
	}
	switch {
	case !c.MayFetch || !starts:
	case !c.Unhealthy && h.runner.WouldKeep(c.Agent, c.Config):
		// The next start may have no network. The agent's health checks wait for this, so be brief.
		verifyCtx, cancel := context.WithTimeout(ctx, time.Second)
		cache.VerifySecrets(verifyCtx, spec, h.source)
		cancel()
	case cache.Has(spec):
		cache.VerifySecrets(ctx, spec, h.source)
	default:
		if err := cache.Stage(ctx, spec, spec, h.source); err != nil && !cache.Has(spec) {
			return err
		}
	}
	if starts && (c.Unhealthy || !h.runner.WouldKeep(c.Agent, c.Config)) {
		if _, err := cache.Resolve(ctx, spec, h.source.Lookup); err != nil {
			return err
		}
	}
	// The config may have been accepted while the agent was paused, or the program may have vanished since.
	if starts && c.Running {
		if err := h.findProgram(ctx, c.Agent, c.Config, spec); err != nil {
			return err
		}
	}
	return h.runner.Apply(ctx, runner.Request{Agent: c.Agent, State: c.State, Config: c.Config, Revision: c.DataRevision, Unwell: c.Unhealthy})
}

// pruneSecrets deletes the secrets that agents no longer need. It waits while the store cannot be
// saved, because a start without a network would then use an older config.
func (h *Hive) pruneSecrets() {
	if h.runner == nil || h.store.problem() != "" {
		return
	}
	for _, due := range h.plan.DueSecretPrunes() {
		h.pruneSecretsOf(due.Agent, due.Keep...)
	}
}

func (h *Hive) pruneSecretsOf(name string, keep ...agentconfig.Spec) {
	if !h.Config.Run { // the plan does not know what a later hive process with --run needs
		return
	} else if h.runs.UsesAgentDir(name) { // the end of the run makes the prune due again
		return
	}
	if err := h.runner.PruneSecrets(name, keep...); err != nil {
		h.Log.Warn("cannot delete the agent's old secrets; will retry at its next change or the hive's next start", "agent", name, "cause", err)
	}
}

// serveLogs answers requests for agents' logs until ctx is done.
func (h *Hive) serveLogs(ctx context.Context) {
	runtime.Answer(ctx, h.Bus, wire.HiveLogs(h.Name, "*"), wire.HiveReply(h.Name, "*"), func(subject string, q wire.LogQuery) (wire.Logs, error) {
		if h.runner == nil {
			return wire.Logs{}, wire.Invalid("hive", "hive %s keeps no logs, because it runs without --run; ask the program that runs its agents", h.Name)
		}
		if q.Run != "" && h.runs != nil {
			return h.runs.Logs(lastToken(subject), q)
		}
		return h.runner.Logs(lastToken(subject), q)
	})
}
