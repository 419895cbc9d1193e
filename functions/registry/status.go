package registry

import (
	"context"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/internal/fn/backlog"
	"muster/internal/parallel"
	"muster/internal/release"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/wire"
)

const listCommand = "muster function list"

func statusCommand(function string) string { return "muster function status " + function }

// maxPage keeps a page within one NATS message, even if every function has the most problems.
const maxPage = 20

func (r *registry) list(ctx context.Context, req *runtime.Request[wire.Page]) (any, error) {
	limit, err := runtime.CheckPage(req.Body, 1)
	if err != nil {
		return nil, err
	}
	names, err := r.names(ctx)
	if err != nil {
		return nil, err
	}
	var page wire.CustomFunctions
	names, page.Next = runtime.CutPage(names, req.Body.After, min(limit, maxPage))
	states, err := r.hostedStates(ctx, names...)
	if err != nil {
		return nil, err
	}
	page.Functions, err = parallel.Map(ctx, names, func(ctx context.Context, function string) (wire.CustomFunction, error) {
		s, err := r.statusOf(ctx, function, states[function], false)
		s.Deployment = nil // a page has no room for it
		return s.CustomFunction, err
	})
	page.Functions = slices.DeleteFunc(page.Functions, func(f wire.CustomFunction) bool { return f.Function == "" })
	return page, err
}

// names returns the sorted names of all functions, and of some that were removed.
func (r *registry) names(ctx context.Context) ([]string, error) {
	names, err := r.entries.Keys(ctx)
	if err != nil || r.nodes == nil {
		return names, err
	}

	deployed, err := r.deployments.Keys(ctx)
	return slices.Compact(slices.Sorted(slices.Values(append(names, deployed...)))), err
}

// statusOf returns the zero value for a function that was just removed. Unless isDetailed is true, it reads
// only what decides the function's state.
func (r *registry) statusOf(ctx context.Context, function string, h hosted, isDetailed bool) (s wire.FunctionStatus, err error) {
	stored, err := r.entries.View(ctx, function)
	if err != nil && wire.AsError(err).Code == wire.CorruptRecord {
		s.Function, s.Problems = function, []string{wire.AsError(err).Message}
		return s, nil
	}
	if err != nil || stored.Revision == 0 && !h.exists() {
		return s, err
	}

	s.CustomFunction = stored.Doc.status(function, r.now())
	hasOld := hasOldReplica(stored.Doc.live(r.now()))
	if h.exists() {
		s.Problems = slices.DeleteFunc(s.Problems, func(problem string) bool { return problem == noReplica })
		h.addTo(&s.CustomFunction, r.now().UTC())
		s.Versions, s.Problems = slices.Compact(slices.Sorted(slices.Values(s.Versions))), s.Problems[:min(len(s.Problems), custom.MaxProblems)]
	}
	s.Problems = slices.Concat(r.sourceProblems(ctx, function), s.Problems, r.lossProblems(ctx, function))
	stream := wire.BucketStream(custom.Bucket(function))
	switch info, err := r.bus.Account().Info(ctx, stream); {
	case err != nil:
		s.Problems = append(s.Problems, wire.AsError(err).Message)
	case info != nil: // the replicas report a missing bucket
		r.addStorage(ctx, &s, info, isDetailed)
		addPause(&s.CustomFunction, custom.PauseOf(info.Config.Metadata), hasOld)
		if !h.exists() && areAllBelow(release.PendingKeys, stored.Doc.live(r.now())) {
			s.Problems = append(s.Problems, r.strandedProblems(ctx, function, info)...)
		}
	}

	if isDetailed || len(s.Problems) == 0 {
		addWaiting(&s, r.backlogOf(function).Survey(ctx, s.Replicas > 0 && !hasOld))
	}
	return s, nil
}

func addWaiting(s *wire.FunctionStatus, survey backlog.Survey) {
	s.Waiting, s.Uncounted = survey.Waiting, survey.Uncounted
	s.WaitingTriggers, s.WaitingEffects = backlog.Totals(survey.Waiting)

	if s.Replicas == 0 || !s.Paused.IsZero() { // that explains why nothing moves
		s.Problems = append(s.Problems, survey.Failures...)
		return
	}
	s.Problems = append(s.Problems, survey.Problems()...)
}

// maxNamed is the most healthy functions that `muster status` lists by name.
const maxNamed = 6

// summarize builds the registry's section of `muster status`.
func summarize(ctx context.Context, call spec.AskOp) (sum spec.Summary, err error) {
	var healthy []string
	for query := (wire.Page{}); ; {
		var page wire.CustomFunctions
		if err := call(ctx, "list", query, &page); err != nil {
			return sum, err
		}
		for _, f := range page.Functions {
			if len(f.Problems) == 0 {
				healthy = append(healthy, f.Function)
				continue
			}
			finding := spec.Finding{Name: f.Function, State: f.State(), Grade: spec.Faulty, Detail: f.Problems[0], More: statusCommand(f.Function)}
			if f.Replicas == 0 {
				finding.Since = f.LastSeen
			}
			sum.Add(finding)
		}
		if query.After = page.Next; query.After == "" {
			break
		}
	}
	count := spec.Count{State: "healthy", N: len(healthy), Grade: spec.Healthy}
	if len(healthy) <= maxNamed {
		count.State += " (" + strings.Join(healthy, ", ") + ")"
	}
	sum.Counts = append(sum.Counts, count)
	return sum, nil
}
