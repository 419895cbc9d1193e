package hive

import (
	"context"
	"strings"
	"time"

	"muster/edge/hive/runner"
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
		config, running := a.fetching, a.spec
		fetchCtx, stop := context.WithCancel(ctx)
		h.cancelFetch[a.name] = stop
		h.tasks.Go(func() {
			defer stop()
			spec, _ := parseConfig(config) // admission has validated it
			problem := textOf(h.runner.Assets(a.name).Stage(fetchCtx, spec, running, h.source))
			if problem != "" && fetchCtx.Err() == nil {
				h.Log.Warn("cannot fetch the agent's files and secrets; will retry", "agent", a.name, "cause", problem)
			}
			h.post(ctx, func() {
				delete(h.cancelFetch, a.name)
				h.plan.finishFetch(a, problem, h.now())
			})
		})
	}
	return next
}

// bring makes a change with the runner. An accepted config may lack files, because it was accepted
// while the agent was stopped or because they were deleted or damaged. bring fetches them first, unless
// mayFetch is false because the download of a newer config is in progress.
func (h *Hive) bring(ctx context.Context, order runner.Order, mayFetch bool) error {
	spec, _ := parseConfig(order.Config)
	cache := h.runner.Assets(order.Agent)
	switch {
	case !mayFetch || !h.Config.Run || order.State != wire.Up:
	case !order.Unwell && h.runner.Keeps(order.Agent, order.Config):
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
	return h.runner.Bring(ctx, order)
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
