package registry

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"muster/internal/custom"
	"muster/internal/health"
	"muster/runtime"
	"muster/wire"
)

// This file manages the streams in which messages on applications' subjects wait for a function.

func (r *registry) sourceOps() []runtime.Op {
	return []runtime.Op{
		runtime.NewOp[custom.Subscribe, struct{}](runtime.Op{
			Name: custom.OpSubscribe, Description: "store the messages of an application's subject for a custom function",
			IDs: []string{"function", "pattern"}, TextKey: true, Private: true, Added: true,
		}, r.subscribe),
	}
}

func (r *registry) subscribe(ctx context.Context, req *runtime.Request[custom.Subscribe]) (any, error) {
	function := req.IDs[0]
	pattern, _ := wire.UnescapeKey(req.IDs[1]) // the runtime has checked it
	if err := checkName(function); err != nil {
		return nil, err
	} else if err := custom.CheckPattern(pattern); err != nil {
		return nil, wire.Invalid("pattern", "%v", err)
	}
	err := r.capture(ctx, function, true, func(captured []string) []string {
		// The server sets this header on a request from another account. With accounts, only grants
		// direct messages to the stream, so that withdrawing one stops them.
		if req.Header[wire.HeaderRequestInfo] != nil {
			return nil
		}
		return withPattern(captured, pattern, req.Body.Only)
	})
	if errors.Is(err, runtime.ErrSubjectsOverlap) {
		return nil, wire.Invalid("pattern", "the subject %s overlaps those of another function or stream, and only one can take a message; "+
			"find it with: nats stream ls --subject '%[1]s'", pattern)
	}
	if err == nil {
		_ = r.growSource(ctx, function) // the replica asks again once messages wait
	}
	return struct{}{}, err
}

// capture is [runtime.Bus.CaptureSubjects], with the resize lock for an update. An update writes all of
// the stream's settings, so it could otherwise undo growth, which discards messages.
func (r *registry) capture(ctx context.Context, function string, create bool, patterns func(captured []string) []string) error {
	info, err := r.bus.Account().Info(ctx, custom.SourceStream(function))
	if err != nil || info == nil && !create {
		return err
	}
	if info != nil {
		captured := slices.DeleteFunc(info.Config.Subjects, func(s string) bool { return s == custom.SourceSubject(function, ">") })
		if slices.Equal(patterns(captured), captured) {
			return nil
		}
	}
	return r.withResizeLock(ctx, func(ctx context.Context) error { return r.bus.CaptureSubjects(ctx, function, create, patterns) })
}

// withPattern returns the patterns that a stream captures once it has taken on another. It drops those
// that the new one replaces, and those that a non-empty only lacks.
func withPattern(captured []string, pattern string, only []string) []string {
	kept := slices.DeleteFunc(slices.Clone(captured), func(p string) bool {
		return custom.Overlap(p, pattern) || len(only) > 0 && !slices.Contains(only, p)
	})
	return slices.Sorted(slices.Values(append(kept, pattern)))
}

// releaseSubjects lets other functions take the subjects of one that is removed. Waiting messages stay.
func (r *registry) releaseSubjects(ctx context.Context, function string) error {
	return r.capture(ctx, function, false, func([]string) []string { return nil })
}

// sourceProblems reports a source stream that is nearly full. No replica may be running to report it.
func (r *registry) sourceProblems(ctx context.Context, function string) []string {
	name := custom.SourceStream(function)
	info, err := r.bus.Account().Info(ctx, name)
	if err != nil {
		return []string{wire.AsError(err).Message}
	} else if info == nil {
		return nil
	}
	q := health.Quota{Used: int64(info.State.Bytes), Limit: max(info.Config.MaxBytes, 0)} //nolint:gosec // no stream has 2^63 bytes
	if !q.NearlyFull() {
		return nil
	}
	return []string{fmt.Sprintf("%d waiting messages fill %d%% of their stream, which refuses new ones at its limit; "+
		"run the function, or raise the quota: %s", info.State.Msgs, int(100*q.Share()), custom.QuotaCommand(function))}
}
