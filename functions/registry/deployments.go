package registry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/internal/deployment"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the ops for hosted functions. Package deployment has the rules.

func (r *registry) deploymentOps() []runtime.Op {
	op := func(name, description string, changes bool) runtime.Op {
		o := runtime.Op{
			Name: name, Description: description, IDs: []string{"function"}, Added: true, Changes: changes, NoTrigger: changes,
			Codes: []wire.Code{wire.RecordNotFound, wire.CorruptRecord}, Command: spec.Command{Hidden: true}, // see muster function
		}
		if changes {
			o.Codes = append(o.Codes, wire.RequestIDReused, wire.Contended)
		}
		return o
	}
	grant, logs := op("grant", "replace the grants of a hosted function", true), op("logs", "show what a hosted function has printed", false)
	grant.Private, logs.Restricted = true, true
	show := runtime.NewOp[struct{}, wire.Deployment](op("deployment", "show a hosted function's versions, and its state on each node", false), r.deployment)
	// A replica of muster serve must fit in 200 subscriptions. It hosts nothing, and this op says so.
	if r.bus != nil && r.nodes == nil {
		return []runtime.Op{show}
	}
	return []runtime.Op{
		runtime.NewOp[wire.DeployFunction, wire.DeploymentChange](op("deploy", "have the nodes verify and serve a stored module", true), r.deploy),
		runtime.NewOp[wire.RollBackFunction, wire.DeploymentChange](op("rollback", "have the nodes serve an earlier version of a function", true), r.rollBack),
		show,
		runtime.NewOp[wire.FunctionLogQuery, wire.FunctionLogs](logs, r.logs),
		runtime.NewOp[wire.FunctionGrants, wire.DeploymentChange](grant, r.grant),
	}
}

func (r *registry) checkHosting(function string) error {
	if r.nodes == nil {
		return wire.Invalid("function", "only muster server and muster up host functions; with muster serve, use muster function run, or run the function as an app")
	}
	return checkName(function)
}

func (r *registry) change(ctx context.Context, function string, origin store.Origin, change func(*deployment.Record) (bool, error)) (any, error) {
	if err := r.checkHosting(function); err != nil {
		return nil, err
	}
	result, err := r.deployments.UpdateAlone(ctx, function, origin, func(d *deployment.Record, _ store.Position) (v store.Decision, err error) {
		v.Changed, err = change(d)
		return v, err
	})
	if err != nil {
		return nil, err
	}
	d := result.Doc
	return wire.DeploymentChange{Function: function, Changed: result.Changed, Attempt: d.Attempt, Version: cmp.Or(d.Candidate.Number, d.Live)}, nil
}

func (r *registry) deploy(ctx context.Context, req *runtime.Request[wire.DeployFunction]) (any, error) {
	if !agentconfig.ValidDigest(req.Body.SHA256) {
		return nil, wire.Invalid("sha256", "a module is named by its SHA-256, as 64 lower-case hexadecimal digits")
	}
	return r.change(ctx, req.IDs[0], req.Origin, func(d *deployment.Record) (bool, error) {
		return d.Deploy(req.Body.SHA256, req.Origin.By, r.now().UTC()), nil
	})
}

func (r *registry) rollBack(ctx context.Context, req *runtime.Request[wire.RollBackFunction]) (any, error) {
	return r.change(ctx, req.IDs[0], req.Origin, func(d *deployment.Record) (bool, error) { return d.RollBack(req.Body.To) })
}

// grant is private, so only a user with full access to the functions' account can request it.
func (r *registry) grant(ctx context.Context, req *runtime.Request[wire.FunctionGrants]) (any, error) {
	function, grants := req.IDs[0], deployment.Union(req.Body, wire.FunctionGrants{})
	if err := r.checkHosting(function); err != nil {
		return nil, err
	} else if err := cmp.Or(deployment.CheckGrants(grants), r.nodes.CheckGrants(function, grants)); err != nil {
		return nil, wire.Invalid("", "%v", err)
	}
	return r.change(ctx, function, req.Origin, func(d *deployment.Record) (changed bool, _ error) {
		changed, d.Grants = deployment.Flags(d.Grants) != deployment.Flags(grants), grants
		return changed, nil
	})
}

// hosted is the state of a function that has a record in the bucket of deployments.
type hosted struct {
	wire.Deployment
	err error // why the state is unknown
}

// hostedStates returns the state of those of the functions that have a record. It asks the nodes once.
func (r *registry) hostedStates(ctx context.Context, functions ...string) (map[string]hosted, error) {
	if r.nodes == nil {
		return nil, nil //nolint:nilnil // the empty map
	}
	all, query := map[string]hosted{}, deployment.Query{}
	type read struct {
		store.Result[*deployment.Record]
		corrupt error
	}
	records, err := parallel.Map(ctx, functions, func(ctx context.Context, function string) (read, error) {
		stored, err := r.deployments.View(ctx, function)
		if err != nil && wire.AsError(err).Code == wire.CorruptRecord {
			return read{corrupt: err}, nil
		}
		return read{Result: stored}, err
	})
	for i, stored := range records {
		if stored.corrupt != nil {
			all[functions[i]] = hosted{err: stored.corrupt}
		} else if stored.Revision != 0 {
			query.Functions, query.Revision = append(query.Functions, functions[i]), max(query.Revision, stored.Revision)
		}
	}
	if err != nil || query.Functions == nil {
		return all, err
	}
	answers := r.nodes.Ask(ctx, query)
	for i, stored := range records {
		if stored.Revision != 0 {
			all[functions[i]] = hosted{Deployment: stored.Doc.Summarize(functions[i], stored.Revision, answers)}
		}
	}
	return all, nil
}

// exists reports whether status lists the function as a hosted one.
func (h hosted) exists() bool { return h.Live > 0 || h.err != nil }

// addTo adds the nodes' replicas to the status of a function that exists.
func (h hosted) addTo(s *wire.CustomFunction, now time.Time) {
	if h.err != nil {
		s.Problems = append(s.Problems, wire.AsError(h.err).Message)
		return
	}
	s.Deployment = &h.Deployment
	live := (&deployment.Record{Versions: h.Versions}).Version(h.Live)
	if lack := deployment.Lack(s.Function, live.Needs, h.Grants); lack != "" {
		s.Problems = append(s.Problems, lack)
	}
	for _, n := range h.Nodes {
		if n.State == wire.NodeServing || n.State == wire.NodeIdle {
			s.Replicas, s.LastSeen, s.Versions = s.Replicas+1, now, append(s.Versions, "v"+strconv.Itoa(n.Version))
		}
		for _, problem := range n.Problems {
			s.Problems = append(s.Problems, "on "+n.Node+", "+problem)
		}
	}
	if s.Replicas == 0 && len(s.Problems) == 0 {
		s.Problems = []string{fmt.Sprintf("no node serves version %d yet", h.Live)}
	}
}

func (r *registry) hostedState(ctx context.Context, function string) (wire.Deployment, error) {
	if err := r.checkHosting(function); err != nil {
		return wire.Deployment{}, err
	}
	all, err := r.hostedStates(ctx, function)
	state, isKnown := all[function]
	if err == nil && !isKnown {
		err = wire.Errorf(wire.RecordNotFound, "no function %s has been deployed; see %s", function, listCommand)
	}
	return state.Deployment, cmp.Or(err, state.err)
}

func (r *registry) deployment(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
	return r.hostedState(ctx, req.IDs[0])
}

func (r *registry) logs(ctx context.Context, req *runtime.Request[wire.FunctionLogQuery]) (any, error) {
	function := req.IDs[0]
	if err := r.checkHosting(function); err != nil {
		return nil, err
	}
	// The logs are most needed when the records cannot be read.
	viewing, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if stored, err := r.deployments.View(viewing, function); err == nil && stored.Doc.Attempt == 0 {
		return nil, wire.Errorf(wire.RecordNotFound, "no function %s has been deployed; the log of any other is its process's standard error", function)
	}
	reply := wire.FunctionLogs{Next: map[string]int64{}}
	maps.Copy(reply.Next, req.Body.After)
	for _, a := range r.nodes.Ask(ctx, deployment.Query{Functions: []string{function}, Logs: &req.Body}) {
		if a.Unreachable {
			reply.Unreachable = append(reply.Unreachable, a.Node)
		} else if len(a.Lines) > 0 {
			reply.Lines, reply.Next[a.Node] = append(reply.Lines, a.Lines...), a.Lines[len(a.Lines)-1].Time.UnixNano()
		}
	}
	slices.SortStableFunc(reply.Lines, func(a, b wire.FunctionLogLine) int { return a.Time.Compare(b.Time) })
	return reply, nil
}

// undeploy removes a function's versions, and waits until no reachable node takes its requests. isBack
// means that the request is a retry, and that the function has been deployed again since.
func (r *registry) undeploy(ctx context.Context, function string, origin store.Origin) (changed, isBack bool, err error) {
	if r.nodes == nil {
		return false, false, nil
	}
	result, err := r.deployments.Update(ctx, function, origin, func(d *deployment.Record, _ uint64) (bool, error) { return d.Remove(), nil })
	for err == nil && result.Revision != 0 {
		var d wire.Deployment
		d, err = r.hostedState(ctx, function)
		isRunning := slices.ContainsFunc(d.Nodes, func(n wire.FunctionNode) bool { return n.Version != 0 || n.Step != "" })
		if isBack = d.Live+d.Pending > 0; err != nil || isBack || !isRunning {
			break
		} else if end, _ := ctx.Deadline(); time.Until(end) < 1500*time.Millisecond || !ctxtime.Sleep(ctx, 50*time.Millisecond) {
			err = wire.Errorf(wire.Unavailable, "the nodes are still finishing the work of %s, which takes up to %v; try again", function, 2*custom.ReportLifetime)
		}
	}
	return result.Changed, isBack, err
}
