package registry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nuid"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/internal/written"
	"muster/runtime"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/wire"
)

// This file pauses and resumes a function's queued work, and drops it.

// settleTime lets the replicas notice a pause, and the triggers that they have begun reach their deadline.
const settleTime = 6 * time.Second

func (r *registry) pauseOps() []runtime.Op {
	op := func(name, description string, codes ...wire.Code) runtime.Op {
		return runtime.Op{
			Name: name, Description: description, IDs: []string{"function"}, Changes: true, NoTrigger: true, Added: true, Level: release.PendingKeys,
			Codes: append(codes, wire.RecordNotFound, wire.CorruptRecord), Command: spec.Command{Hidden: true}, // see muster function
		}
	}

	return []runtime.Op{
		runtime.NewOp[struct{}, wire.PauseChanged](op("pause", "stop a custom function's queued work", wire.RequestIDReused, wire.Contended), r.setPaused(true)),
		runtime.NewOp[struct{}, wire.PauseChanged](op("resume", "continue a paused function's queued work", wire.RequestIDReused, wire.Contended), r.setPaused(false)),
		runtime.NewOp[struct{}, wire.Dropped](op("drop", "delete the waiting work of a paused function", wire.FunctionRunning), r.drop),
	}
}

func (r *registry) setPaused(paused bool) func(context.Context, *runtime.Request[struct{}]) (any, error) {
	return func(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
		reply := wire.PauseChanged{Function: req.IDs[0], Paused: paused}
		if err := checkName(reply.Function); err != nil {
			return nil, err
		}
		if _, isRetry, err := r.entries.Recall(req.Origin); isRetry || err != nil {
			return reply, err
		}

		var since time.Time
		if paused {
			if err := r.checkPausable(ctx, reply.Function); err != nil {
				return nil, err
			}
			since = r.now()
		}

		err := r.updatePause(ctx, reply.Function, func(p *custom.Pause) bool {
			reply.Changed = p.IsOn() != paused
			p.Since = since
			return reply.Changed
		})
		if err != nil {
			return nil, err
		}

		// An update that changes nothing stores the request's idempotency record.
		_, err = r.entries.Update(ctx, reply.Function, req.Origin, func(*entry, uint64) (bool, error) { return false, nil })
		return reply, err
	}
}

// checkPausable fails while the function has a replica that would ignore a pause.
func (r *registry) checkPausable(ctx context.Context, function string) error {
	stored, err := r.entries.View(ctx, function)
	if err != nil {
		return err
	}

	var gate release.Gate
	gate.Set(lowestLevel(r.bus.Level().State(), stored.Doc.live(r.now())))
	return gate.Require(release.PendingKeys, "a pause")
}

// updatePause stores what change has done, if that returns true.
func (r *registry) updatePause(ctx context.Context, function string, change func(*custom.Pause) bool) error {
	if !r.mayResize(ctx, function) {
		return wire.Errorf(wire.Unavailable, mayNotResize).With("reason", wire.PermissionDenied)
	}

	return r.withResizeLock(ctx, func(ctx context.Context) error {
		info, err := r.existingBucket(ctx, function)
		if err != nil {
			return err
		}
		config, pause := info.Config, custom.PauseOf(info.Config.Metadata)
		if !change(&pause) {
			return nil
		}

		config.Metadata = pause.In(config.Metadata)
		written.Mark(ctx)
		if _, err := r.bus.Account().Link().JS.UpdateStream(ctx, config); err != nil {
			return server.AsUnavailable("stream "+config.Name, err)
		}
		return nil
	})
}

func (r *registry) existingBucket(ctx context.Context, function string) (*runtime.StreamInfo, error) {
	info, err := r.bus.Account().Info(ctx, bucketStream(function))
	if err == nil && info == nil {
		return nil, errNoFunction(function)
	}
	return info, err
}

func (r *registry) drop(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
	function := req.IDs[0]
	if err := checkName(function); err != nil {
		return nil, err
	}
	info, err := r.existingBucket(ctx, function)
	if err != nil {
		return nil, err
	}

	pause := custom.PauseOf(info.Config.Metadata)
	if !pause.IsOn() {
		return nil, wire.Errorf(wire.FunctionRunning, "function %s is not paused; use %s", function, dropCommand(function))
	}
	if err := r.checkPausable(ctx, function); err != nil {
		return nil, err
	}
	if r.now().Sub(pause.Since).Abs() < settleTime {
		return wire.Dropped{Function: function, Unfinished: true}, nil
	}

	dropped, dropErr := r.backlogOf(function).Drop(ctx, func(visit func(wire.Revision)) (bool, error) {
		return r.scanTimers(ctx, custom.Bucket(function), "*", info.State.LastSeq, visit)
	})

	// The replicas must also learn of a drop that has failed halfway.
	err = r.updatePause(ctx, function, func(p *custom.Pause) bool {
		p.Drop = nuid.Next()
		return true
	})
	return dropped, cmp.Or(dropErr, err)
}

func dropCommand(function string) string { return "muster function pause " + function + " --drop" }

func resumeCommand(function string) string { return "muster function resume " + function }

// addPause adds a pause to a function's status. It is also a problem, which older commands show.
func addPause(s *wire.CustomFunction, pause custom.Pause, hasOldReplica bool) {
	if !pause.IsOn() {
		return
	}

	s.Paused = pause.Since
	problems := []string{fmt.Sprintf("its queued work has been paused since %s; to continue it: %s", pause.Since.Format(time.RFC3339), resumeCommand(s.Function))}
	if hasOldReplica {
		problems = append(problems, "a replica that was built with an older release ignores the pause; rebuild or stop it")
	}
	s.Problems = append(problems, s.Problems...)
}
