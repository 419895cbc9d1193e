package declare

import (
	"context"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/internal/references"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// prune implements the prune op. A destroyed agent stays in the declaration of its hive as a
// tombstone, and prune removes those tombstones.
//
// An agent that is created over a tombstone gets a [wire.Replaces] field, which makes the hive
// destroy the old agent first. After a prune there is no tombstone and hence no such field. So a
// tombstone is pruned only once the hive has confirmed that the old agent is gone. It is also
// retained while an unfinished rollout changes the agent, or an app has its name, because they
// would declare the agent again.
func (f *function) prune(ctx context.Context, r *spec.Request[wire.Prune]) (any, error) {
	hive, origin := r.IDs[0], r.Origin
	// Note carries the reply out of the callback. The store saves it in the request's idempotency
	// record, so that a retry gets the same reply.
	origin.Note = new([]byte)
	if r.Body.DryRun {
		origin.MemoKey = "" // a dry run uses no idempotency record
	}
	// The callback runs again after a conflict.
	updated, err := f.declarations.UpdateAlone(ctx, hive, origin, func(d *document, at store.Position) (store.Decision, error) {
		if at.Revision == 0 {
			return store.Decision{}, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", hive)
		}
		destroys, err := f.checkDestroys(ctx, hive, d, at.Revision) // compares d with the hive's latest report
		if err != nil {
			return store.Decision{}, err
		}
		kept, err := f.findKept(ctx, hive, destroys.confirmed)
		if err != nil {
			return store.Decision{}, err
		}
		// As every write does, drop the "replaces" values that are not below the current revision.
		// They were copied from another bucket. Once this bucket's revisions passed them, they
		// would look genuine, and the hive would destroy an agent that was never replaced.
		d.dropForeignReplaces(at.Revision)
		result := d.prune(destroys.confirmed, kept)
		*origin.Note, err = json.Marshal(result)
		return store.Decision{Changed: result.Changed && !r.Body.DryRun}, err
	})
	if err != nil {
		return nil, err
	}
	var reply wire.Pruned
	if err := json.Unmarshal(updated.Note, &reply); err != nil {
		return nil, err
	}
	reply.Hive, reply.Revision = hive, updated.Revision
	return reply, nil
}

// findKept returns those of agents that a rollout or an app would declare again, by name.
func (f *function) findKept(ctx context.Context, hive string, agents []string) (map[string]wire.KeptAgent, error) {
	rollouts, err := f.findRolloutsByAgent(ctx, hive, agents)
	if err != nil {
		return nil, err
	}
	kept := map[string]wire.KeptAgent{}
	for name, rollout := range rollouts {
		kept[name] = wire.KeptAgent{Agent: name, Reason: wire.KeptRollout, Rollout: rollout}
	}
	if f.appBucket == nil || len(agents) == 0 {
		return kept, nil
	}
	apps, err := f.appBucket.Keys(ctx) // includes removed apps
	if references.IsDenied(err) {      // the NATS users predate apps
		return kept, nil
	}
	for _, name := range apps {
		if _, isCandidate := slices.BinarySearch(agents, name); isCandidate && err == nil {
			var app store.Revision
			if app, err = store.Read(ctx, f.appBucket, name); !app.Absent() {
				kept[name] = wire.KeptAgent{Agent: name, Reason: wire.KeptApp}
			}
		}
	}
	return kept, err
}

// prune removes from d the destroyed agents that are in confirmed, which must be sorted, and are
// not in kept. The result lists the pruned
// agents, and up to maxListedAgents retained tombstones with the reason for each.
func (d *document) prune(confirmed []string, kept map[string]wire.KeptAgent) (result wire.Pruned) {
	remaining := d.agents[:0]
	for _, a := range d.agents {
		_, isConfirmed := slices.BinarySearch(confirmed, a.name)
		switch {
		case !isDestroyed(&a): // not a tombstone
		case !isConfirmed:
			result.Kept = append(result.Kept, wire.KeptAgent{Agent: a.name, Reason: wire.KeptUnconfirmed})
		case kept[a.name].Reason != "":
			result.Kept = append(result.Kept, kept[a.name])
		default:
			result.Pruned, result.Changed = append(result.Pruned, a.name), true
			// Update the size, and discard the cached JSON encodings.
			d.size, d.agentsJSON, d.replyJSON = d.size-agentSize(a.name, len(a.raw)), nil, nil
			continue
		}
		remaining = append(remaining, a)
	}
	d.agents, result.Kept = remaining, result.Kept[:min(len(result.Kept), maxListedAgents)]
	return result
}
