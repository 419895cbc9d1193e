package app

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"time"

	"muster/functions/app/internal/machine"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/wire"
)

// This file has the ops for runs, and the requests that carry them to hives.

// hiveTimeout is how long a pass waits for a hive's reply.
const hiveTimeout = 1500 * time.Millisecond

func (f *function) startRun(ctx context.Context, r *runtime.Request[wire.AppRunStart]) (any, error) {
	name, cache := r.IDs[0], f.fleet()
	if err := cmp.Or(cache.sync(ctx), f.catalog.Sync(ctx)); err != nil {
		return nil, err
	}
	r.Origin.Note = new([]byte) // the run's number, which a retry may no longer find in the record
	reply, _, err := f.change(ctx, name, r.Origin, func(a *machine.App, c machine.Caller) error {
		if err := a.CheckChangeable(name); err != nil {
			return err
		}
		err := a.StartRun(r.Body, cache.observe(name, a.Select, nil, f.catalog.latestRestore(), c.Now), c)
		*r.Origin.Note = []byte(strconv.Itoa(a.LastRun))
		return err
	})
	if err != nil {
		return nil, err
	}
	number, err := strconv.Atoi(string(*r.Origin.Note))
	return wire.AppRunChanged{App: name, Run: number, Changed: reply.Changed}, err
}

func (f *function) cancelRun(ctx context.Context, r *runtime.Request[wire.AppRunCancel]) (any, error) {
	reply, _, err := f.change(ctx, r.IDs[0], r.Origin, func(a *machine.App, c machine.Caller) error {
		if !a.Exists() {
			return machine.NotFound(r.IDs[0])
		}
		return a.CancelRun(r.Body.Run, c)
	})
	if err != nil {
		return nil, err
	}
	return wire.AppRunChanged{App: reply.App, Run: r.Body.Run, Changed: reply.Changed}, nil
}

// pollRuns sends the requests of a decision, and updates next with the replies.
func (f *function) pollRuns(ctx context.Context, app string, requests []machine.RunRequest, next *machine.App) {
	ctx, cancel := context.WithTimeout(ctx, hiveTimeout)
	defer cancel()
	replies, problems := make([]wire.RunReply, len(requests)), make([]string, len(requests))
	_ = parallel.ForEach(len(requests), maxConcurrentWrites, func(i int) error {
		hive := requests[i].Hive
		if err := f.Bus.AskAt(ctx, wire.HiveRun(hive, app), wire.HiveReply(hive, rand.Text()), requests[i].RunRequest, &replies[i]); errors.Is(err, wire.ErrSilent) {
			problems[i] = "its hive does not reply; if the hive is running, update the NATS users with muster perms"
		} else if err != nil {
			problems[i] = shorten(wire.AsError(err).Message)
		}
		return nil
	})
	for i, request := range requests {
		replies[i].Detail = shorten(replies[i].Detail)
		next.ObserveRun(request.ID, replies[i], problems[i], f.now())
	}
}
