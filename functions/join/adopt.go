package join

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// adopt handles join.adopt, which updates or creates a rack's record from what its sleds store. The
// record is written before any sled is changed, and a repeated request sends what was not sent.
func (f *function) adopt(ctx context.Context, r *spec.Request[wire.RackAdopt]) (any, error) {
	rack := r.IDs[0]
	if id := r.Body.RackID; id != "" && !wire.ValidName(id) {
		return nil, wire.Invalid("rack_id", "rack_id must be an ID that join.racks lists as unrecorded")
	}
	return f.runChange(ctx, rack, r.Origin, func(base *machine.Record) (rackResult, error) {
		rackID, err := f.rackToAdopt(ctx, rack, base, r.Body.RackID)
		if err != nil {
			return rackResult{}, err
		}
		replies := f.askStates(ctx, rackID, distinct(base.Known, base.Peers))
		adoption, err := machine.Adopt(base, machine.Fresh{ID: f.NewID(), RackID: rackID}, replies, r.Body.Force)
		if err != nil {
			return rackResult{}, err
		}
		config, err := f.stageAdoptedConfig(ctx, rack, adoption)
		if err != nil {
			return rackResult{}, err
		}
		from := r.Origin
		from.Note = new([]byte)
		result, err := f.racks.UpdateAlone(ctx, rack, from, func(doc *machine.Record, _ store.Position) (v store.Decision, err error) {
			oldID := doc.RackID
			if v.Changed, err = adoption.Apply(doc, config.generation); err == nil && doc.RackID != oldID {
				v.With, err = f.claimRackID(ctx, rack, doc)
			}
			*from.Note = strconv.AppendUint(nil, doc.CurrentGeneration(), 10)
			return v, err
		})
		if config.revision != 0 && machine.NeverAccepted(result.Doc, config.generation, err) {
			err = cmp.Or(err, f.deleteConfig(rack, config))
		}
		if err != nil {
			return result, err
		}
		f.sendAll(ctx, adoption.Commits()) // status shows a sled that this does not reach
		select {
		case f.adopted <- machine.Rival{Name: rack, Record: result.Doc}:
		default:
		}
		return result, nil
	})
}

// rackToAdopt returns the ID of the rack whose sleds the request refers to.
func (f *function) rackToAdopt(ctx context.Context, rack string, base *machine.Record, requested string) (string, error) {
	if id := cmp.Or(requested, base.RackID); id != "" {
		return id, nil
	}
	unrecorded, err := f.findUnrecorded(ctx)
	switch {
	case err != nil:
		return "", err
	case len(unrecorded) == 0:
		return "", wire.Errorf(wire.RackNotFound, "rack %s does not exist, and no sled that responds belongs to a rack without a record", rack)
	case len(unrecorded) > 1:
		return "", wire.Invalid("rack_id", "%d racks have no record; choose one of those that join racks lists", len(unrecorded))
	}
	return unrecorded[0].RackID, nil
}

// claimRackID fails if another record has r's rack ID. It returns the claim of r's subnet, on which
// two requests that adopt one rack under different names conflict. A rack that has taken the subnet
// in the meantime does not prevent the adoption; the status of both then names the other.
func (f *function) claimRackID(ctx context.Context, rack string, r *machine.Record) ([]store.Entry, error) {
	claim, others, err := f.readSubnetClaim(ctx, rack, r.RackSubnet)
	for _, o := range others {
		if o.RackID == r.RackID {
			return nil, wire.Invalid("rack_id", "that rack already has a record, named %s", o.Name).With("rack", o.Name)
		}
	}
	return claim, err
}

// stageAdoptedConfig stores the sleds' network config, if possible under the generation that they
// have it as, so that their hooks need not run again.
func (f *function) stageAdoptedConfig(ctx context.Context, rack string, a *machine.Adoption) (stagedConfig, error) {
	if !a.Needed() || a.Network == nil {
		return stagedConfig{}, nil
	}
	if !a.Disputed {
		switch stored, err := f.readConfig(ctx, rack, a.Network.Generation); {
		case errors.Is(err, errNoConfig):
			staged, err := f.storeConfig(ctx, rack, a.Network.Generation, a.Network.Config)
			if err == nil && staged.generation != a.Network.Generation { // a concurrent request took the key
				return stagedConfig{}, cmp.Or(f.deleteConfig(rack, staged), machine.ErrMoved)
			}
			// The result has no revision, so the config is never deleted: a concurrent request may
			// use it.
			return stagedConfig{generation: staged.generation}, err
		case err != nil:
			return stagedConfig{}, err
		case rackconfig.Same(stored, a.Network.Config):
			return stagedConfig{generation: a.Network.Generation}, nil
		}
	}
	return f.storeConfig(ctx, rack, a.Highest+1, a.Network.Config)
}
