package hive

import (
	"context"
	"fmt"
	"strings"
	"time"

	"muster/edge/hive/runner"
	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/wire"
)

// This file holds the hive's requests for files and secrets, and its replies to requests for logs.

// runFetches starts and cancels downloads as the plan directs, and returns when to call it again (zero
// for never).
func (h *Hive) runFetches(ctx context.Context, now time.Time) time.Time {
	start, cancel, next := h.plan.dueFetches(now)
	for _, a := range cancel {
		h.cancelFetch[a.name]()
	}
	for _, a := range start {
		config, running, hasRun := a.fetching, a.spec, a.incidents.HasRun
		fetchCtx, stop := context.WithCancel(ctx)
		h.cancelFetch[a.name] = stop
		h.tasks.Go(func() {
			defer stop()
			if hasRun {
				h.runner.ExpectDir(a.name)
			}
			problem := textOf(h.stage(fetchCtx, a.name, config, running))
			if problem != "" && fetchCtx.Err() == nil {
				h.Log.Warn("cannot prepare the agent's new config; will retry", "agent", a.name, "cause", problem)
			}
			h.post(ctx, func() {
				delete(h.cancelFetch, a.name)
				h.plan.finishFetch(a, problem, h.now())
			})
		})
	}
	return next
}

// stage fetches the files and secrets of a valid config, and looks up its program.
func (h *Hive) stage(ctx context.Context, name, config string, running agentconfig.Spec) error {
	spec, _ := parseConfig(config)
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
	spec, _ := parseConfig(config)
	if err := h.runner.FindProgram(ctx, name, spec, running); err != nil {
		return fmt.Errorf("cannot start: %w", err)
	}
	return nil
}

// bring makes a change with the runner. An accepted config may lack files, because it was accepted
// while the agent was stopped or because they were deleted or damaged. bring fetches them first, unless
// mayFetch is false because the download of a newer config is in progress. running means that the agent
// has a process, and hasRun that it has had one on this hive.
func (h *Hive) bring(ctx context.Context, order runner.Request, mayFetch, running, hasRun bool) error {
	spec, _ := parseConfig(order.Config)
	cache := h.runner.Assets(order.Agent)
	starts := h.Config.Run && order.State == wire.Up && spec.Command != nil
	if starts && hasRun {
		h.runner.ExpectDir(order.Agent)
	}
	switch {
	case !mayFetch || !starts:
	case !order.Unwell && h.runner.WouldKeep(order.Agent, order.Config):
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
	// The config may have been accepted while the agent was paused, or the program may have vanished since.
	if starts && running {
		if err := h.findProgram(ctx, order.Agent, order.Config, spec); err != nil {
			return err
		}
	}
	return h.runner.Apply(ctx, order)
}

// serveLogs answers requests for agents' logs until ctx is done.
func (h *Hive) serveLogs(ctx context.Context) {
	runtime.Answer(ctx, h.Bus, wire.HiveLogs(h.Name, "*"), wire.HiveReply(h.Name, "*"), func(subject string, q wire.LogQuery) (wire.Logs, error) {
		if h.runner == nil {
			return wire.Logs{}, wire.Invalid("hive", "hive %s keeps no logs, because it runs without --run; ask the program that runs its agents", h.Name)
		}
		return h.runner.Logs(subject[strings.LastIndexByte(subject, '.')+1:], q)
	})
}
