package join

import (
	"context"
	"errors"
	"time"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) start(ctx context.Context, r *spec.Request[wire.JoinRequest]) (any, error) {
	doc, changed, err := f.begin(ctx, r, machine.ByJoin)
	if err != nil {
		return nil, err
	}
	return wire.JoinStarted{Rack: r.IDs[0], ID: doc.ID, Generation: doc.Accepted, Changed: changed}, nil
}

func (f *function) initialize(ctx context.Context, r *spec.Request[wire.JoinRequest]) (any, error) {
	doc, _, err := f.begin(ctx, r, machine.ByInitialize)
	if err != nil {
		return nil, err
	}
	return wire.RackInitializing{Rack: r.IDs[0], ID: doc.ID}, nil
}

// begin takes a start or initialize. Its network config is stored before the record accepts it; one that is not accepted
// in the end is removed.
func (f *function) begin(ctx context.Context, r *spec.Request[wire.JoinRequest], kind string) (*machine.Record, bool, error) {
	if err := f.check(ctx, r); err != nil {
		return nil, false, err
	}
	rack, req, ids := r.IDs[0], rackconfig.Normal(&r.Body), machine.Fresh{ID: f.NewID(), RackID: f.NewID()}
	if first, again, err := f.racks.Recall(r.Origin); err != nil || again {
		return first.Doc, first.Changed, err
	}
	for {
		base, err := f.racks.View(ctx, rack)
		if err != nil {
			return nil, false, err
		}
		config, err := f.accept(ctx, rack, base.Doc, kind, req, r.Body.RackNetworkConfig)
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err != nil {
			return nil, false, err
		}
		q := machine.Request{Base: base.Doc, Kind: kind, Join: req, Config: config.generation, Stored: config.revision != 0, IDs: ids}
		result, err := f.racks.UpdateAlone(ctx, rack, r.Origin, func(doc *machine.Record, at store.Position) (v store.Verdict, err error) {
			had := doc.RackSubnet
			if v.Changed, err = doc.Dated(at.Revision, func() (bool, error) { return q.Begin(doc) }); err == nil && doc.RackSubnet != had {
				v.With, err = f.claim(ctx, rack, doc.RackSubnet)
			}
			return v, err
		})
		taken, takenErr := f.took(ctx, rack, config, result, err)
		if err == nil {
			err = takenErr
		}
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err == nil && taken && !base.Doc.Exists() {
			err = f.hold(ctx, rack, result.Doc.ID, config)
		}
		if err == nil && result.Changed {
			f.tell(rack, base.Doc, result.Doc)
		}
		return result.Doc, result.Changed, err
	}
}

// took tells whether a request's config was accepted, and removes it when that is certain never to be.
func (f *function) took(ctx context.Context, rack string, config kept, result store.Result[*machine.Record], err error) (bool, error) {
	if config.revision == 0 {
		return false, nil
	}
	taken := !machine.NotTaken(result.Doc, config.generation, err)
	if err == nil && taken && !result.Time.IsZero() { // an earlier attempt's outcome, which may be of a rack that was reset since
		now, err := f.racks.View(ctx, rack)
		if err != nil {
			return false, err
		}
		taken = now.Doc.ID == result.Doc.ID && now.Doc.Accepted == config.generation
	}
	if taken {
		return err == nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), dropLimit) // also when nobody waits for the request any more
	defer cancel()
	return false, f.drop(ctx, rack, config)
}

// dropLimit is how long a request may go on to remove what it stored in vain.
const dropLimit = 2 * time.Second

// accept stores a request's network config, as the operator wrote it, if it says something else than the accepted one, and
// returns where; generation 0 when it says the same. Nothing is stored for a request that will be refused: the refusal comes
// from the record. One that is refused whatever its config is needs no other to compare with, and a reset may have removed that.
func (f *function) accept(ctx context.Context, rack string, base *machine.Record, kind string, req *wire.JoinRequest, config *wire.RackNetworkConfig) (kept, error) {
	subnet := req.RackNetworkConfig.RackSubnet
	refused := kept{generation: base.Accepted + 1}
	if base.Exists() {
		if machine.Refusal(base, kind, subnet, true) != nil {
			return refused, nil
		}
		accepted, err := f.accepted(ctx, rack, base)
		if err != nil {
			return kept{}, err
		}
		if rackconfig.Same(accepted, config) {
			return kept{}, nil
		}
		if machine.Refusal(base, kind, subnet, false) != nil {
			return refused, nil
		}
	}
	return f.keep(ctx, rack, base.Accepted+1, config)
}

// waitFirst and waitMost are how often complete looks whether the join is done.
const (
	waitFirst = 20 * time.Millisecond
	waitMost  = 250 * time.Millisecond
)

func (f *function) complete(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	rack := r.IDs[0]
	answer := func(generation uint64) any {
		if r.API == 1 {
			return wire.JoinCompleted{}
		}
		return wire.JoinCompleted{BootstoreGeneration: generation}
	}
	if first, again, err := f.racks.Recall(r.Origin); err != nil {
		return nil, err
	} else if again && first.Doc.Completed != nil { // the rack may have been reset and started anew since
		return answer(*first.Doc.Completed), nil
	}
	// What seals the join is not remembered: a retry that comes while the first attempt still waits is to wait, too.
	var done bool
	var generation uint64
	var before *machine.Record
	result, err := f.racks.Update(ctx, rack, store.Origin{RequestID: r.Origin.RequestID, Trace: r.Origin.Trace, Cause: r.Origin.Cause},
		func(doc *machine.Record, revision uint64) (bool, error) {
			before = doc.Clone()
			return doc.Dated(revision, func() (changed bool, err error) {
				changed, done, generation, err = machine.Complete(doc)
				return changed, err
			})
		})
	if err != nil {
		return nil, err
	}
	if result.Changed {
		f.tell(rack, before, result.Doc)
	}
	if done {
		return answer(generation), f.remember(ctx, rack, r.Origin, generation)
	}
	f.ensureCompletion(rack, result.Doc)
	for attempt := 0; ; attempt++ {
		select {
		case <-ctx.Done():
			return nil, result.Doc.Unfinished()
		case <-time.After(backoff.After(attempt, waitFirst, waitMost)):
		}
		doc, err := f.racks.View(ctx, rack)
		if err != nil {
			if ctx.Err() != nil {
				continue
			}
			return nil, err
		}
		result = doc
		look := doc.Doc.Clone()
		_, done, generation, err := machine.Complete(look)
		if err != nil {
			return nil, err
		}
		if done && doc.Doc.Shown() == machine.Completed {
			return answer(generation), f.remember(ctx, rack, r.Origin, generation)
		}
	}
}

// remember has a retry of a complete that is done find its outcome, for as long as any other request's.
func (f *function) remember(ctx context.Context, rack string, from store.Origin, generation uint64) error {
	if from.MemoKey == "" {
		return nil
	}
	_, err := f.racks.Update(ctx, rack, from, func(doc *machine.Record, _ uint64) (bool, error) {
		if doc.Completed == nil || *doc.Completed != generation {
			return false, machine.ErrMoved // reset since: what is there now is no outcome of this request
		}
		return false, nil
	})
	if errors.Is(err, machine.ErrMoved) {
		return nil
	}
	return err
}
