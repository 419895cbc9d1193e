package hive

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"muster/edge/hive/internal/assets"
	"muster/edge/hive/internal/runs"
	"muster/internal/agentconfig"
	"muster/runtime"
	"muster/wire"
)

// This file connects the runs of apps to the bus and to the runner.

// openRuns adopts the runs of an earlier hive process, and answers requests for runs until ctx is done.
func (h *Hive) openRuns(ctx context.Context) {
	if h.Config.Run {
		h.runs = runs.Open(runs.Options{Dir: filepath.Join(h.runner.Dir, "runs"), Log: h.Log, Prepare: h.prepareRun, Ended: func(app string) {
			h.post(ctx, func() { h.plan.RecheckSecrets(app) })
		}})
	}
	h.tasks.Go(func() {
		runtime.Answer(ctx, h.Bus, wire.HiveRun(h.Name, "*"), wire.HiveReply(h.Name, "*"), func(subject string, q wire.RunRequest) (wire.RunReply, error) {
			if h.runs == nil {
				return wire.RunReply{}, wire.Invalid("hive", "hive %s runs no commands, because it runs without --run", h.Name)
			}
			return h.runs.Handle(lastToken(subject), q)
		})
	})
}

func lastToken(subject string) string { return subject[strings.LastIndexByte(subject, '.')+1:] }

// prepareRun gives a release a directory of its own, because the agent's has another version.
func (h *Hive) prepareRun(ctx context.Context, app string, q wire.RunRequest, cache assets.Cache, isInUse bool) (l runs.Launch, err error) {
	var spec agentconfig.Spec
	if q.Kind != wire.RunRelease {
		spec, l.Dir, l.Env, err = h.runner.PrepareRun(ctx, app, isInUse, cache, h.source)
	} else if q.Config == "" {
		err = errors.New("its version was superseded or withdrawn")
	} else if spec, err = agentconfig.Parse(q.Config); err == nil {
		l.Dir, l.Env, err = h.runner.PrepareRelease(ctx, app, spec, cache, h.source)
	}
	if l.Command, l.Stop = q.Command, spec.Stop; len(l.Command) == 0 && spec.Schedule != "" {
		l.Command = spec.Command
	} else if len(l.Command) == 0 && err == nil {
		err = errors.New("the hive's version of the app has no schedule")
	}
	return l, err
}
