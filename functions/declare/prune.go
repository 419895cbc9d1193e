package declare

import (
	"context"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// prune removes the tombstones of destroyed agents. A name that is created again afterwards gets no
// [wire.Replaces], which is safe only because the hive has confirmed that nothing of it remains.
func (f *function) prune(ctx context.Context, r *spec.Request[wire.Prune]) (any, error) {
	hive, from := r.IDs[0], r.Origin
	from.Note = new([]byte)
	if r.Body.DryRun {
		from.MemoKey = ""
	}
	done, err := f.wanted.UpdateAlone(ctx, hive, from, func(d *document, at store.Position) (store.Verdict, error) {
		if at.Revision == 0 {
			return store.Verdict{}, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared", hive)
		}
		destroys, err := f.checkDestroys(ctx, hive, d, at.Revision)
		if err != nil {
			return store.Verdict{}, err
		}
		rollouts, err := f.rolloutsNaming(ctx, hive, destroys.confirmed)
		if err != nil {
			return store.Verdict{}, err
		}
		d.dropForeignReplaces(at.Revision)
		result := d.prune(destroys.confirmed, rollouts)
		*from.Note, err = json.Marshal(result)
		return store.Verdict{Changed: result.Changed && !r.Body.DryRun}, err
	})
	if err != nil {
		return nil, err
	}
	var reply wire.Pruned
	if err := json.Unmarshal(done.Note, &reply); err != nil {
		return nil, err
	}
	reply.Hive, reply.Revision = hive, done.Revision
	return reply, nil
}

// prune removes the destroyed agents that are in confirmed, which is sorted, and not in rollouts.
func (d *document) prune(confirmed []string, rollouts map[string]string) (result wire.Pruned) {
	remaining := d.agents[:0]
	for _, a := range d.agents {
		_, gone := slices.BinarySearch(confirmed, a.name)
		switch rollout := rollouts[a.name]; {
		case !isDestroyed(&a):
		case !gone:
			result.Kept = append(result.Kept, wire.KeptAgent{Agent: a.name, Reason: wire.KeptUnconfirmed})
		case rollout != "":
			result.Kept = append(result.Kept, wire.KeptAgent{Agent: a.name, Reason: wire.KeptRollout, Rollout: rollout})
		default:
			result.Pruned, result.Changed = append(result.Pruned, a.name), true
			d.size, d.json, d.shown = d.size-memberSize(a.name, len(a.raw)), nil, nil
			continue
		}
		remaining = append(remaining, a)
	}
	d.agents, result.Kept = remaining, result.Kept[:min(len(result.Kept), shownAgents)]
	return result
}
