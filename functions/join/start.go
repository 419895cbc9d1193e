package join

import (
	"cmp"
	"context"
	"errors"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// start handles join.start, which begins to bring a rack of sleds into the cluster, or corrects the
// sleds or network config of a join in progress. It only stores the request; the driver then
// contacts the sleds.
func (f *function) start(ctx context.Context, r *spec.Request[wire.JoinRequest]) (any, error) {
	doc, changed, err := f.beginJoin(ctx, r, machine.ByJoin)
	if err != nil {
		return nil, err
	}
	return wire.JoinStarted{Rack: r.IDs[0], ID: doc.ID, Generation: doc.Accepted, Changed: changed}, nil
}

// initialize handles join.initialize, which sets up the first rack of a new cluster.
func (f *function) initialize(ctx context.Context, r *spec.Request[wire.JoinRequest]) (any, error) {
	doc, _, err := f.beginJoin(ctx, r, machine.ByInitialize)
	if err != nil {
		return nil, err
	}
	return wire.RackInitializing{Rack: r.IDs[0], ID: doc.ID}, nil
}

// beginJoin handles a start or initialize request, as selected by kind. It returns the rack's
// record and whether the request changed it.
//
// The network config is stored first, under its own key and a new generation. An update of the
// record then accepts the config by setting Record.Accepted to that generation. If that update is
// rejected, the config is deleted. Both steps are repeated if another writer changed the record in
// between (machine.ErrMoved).
func (f *function) beginJoin(ctx context.Context, r *spec.Request[wire.JoinRequest], kind string) (*machine.Record, bool, error) {
	if err := f.validateJoin(ctx, r); err != nil {
		return nil, false, err
	}
	// r.IDs[0] is the rack's name from the subject. The new UUIDs are used only for a new record.
	rack, req, ids := r.IDs[0], rackconfig.Normal(&r.Body), machine.Fresh{ID: f.NewID(), RackID: f.NewID()}
	// A client's retry, recognized by its request ID, gets the outcome of the first attempt.
	if first, isRetry, err := f.racks.Recall(r.Origin); err != nil || isRetry {
		return first.Doc, first.Changed, err
	}
	for {
		base, err := f.racks.View(ctx, rack)
		if err != nil {
			return nil, false, err
		}
		if subnet := req.RackNetworkConfig.RackSubnet; subnet != base.Doc.RackSubnet {
			if err := f.checkUnrecordedSubnet(ctx, subnet); err != nil {
				return nil, false, err
			}
		}
		config, err := f.stageConfig(ctx, rack, base.Doc, kind, req, r.Body.RackNetworkConfig)
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err != nil {
			return nil, false, err
		}
		q := machine.Request{Base: base.Doc, Kind: kind, Join: req, Config: config.generation, Stored: config.revision != 0, IDs: ids}
		result, err := f.racks.UpdateAlone(ctx, rack, r.Origin, func(doc *machine.Record, at store.Position) (v store.Decision, err error) {
			oldSubnet := doc.RackSubnet
			if v.Changed, err = doc.Update(at.Revision, func() (bool, error) { return q.Begin(doc) }); err == nil && doc.RackSubnet != oldSubnet {
				v.With, err = f.claimSubnet(ctx, rack, doc.RackSubnet) // fails if another rack has the subnet
			}
			return v, err
		})
		accepted, settleErr := f.settleConfig(ctx, rack, config, result, err)
		err = cmp.Or(err, settleErr)
		if errors.Is(err, machine.ErrMoved) {
			continue
		}
		if err == nil && accepted && !base.Doc.Exists() {
			err = f.ensureConfigStored(ctx, rack, result.Doc.ID, config) // a concurrent reset may have deleted it
		}
		if err == nil && result.Changed {
			f.logChange(rack, base.Doc, result.Doc)
		}
		return result.Doc, result.Changed, err
	}
}

// settleConfig reports whether the record update that returned result and err accepted the stored
// config. It deletes the config if it is certain never to be accepted. If err leaves the outcome of
// the update unknown, it keeps the config and returns false.
func (f *function) settleConfig(ctx context.Context, rack string, config stagedConfig, result store.Result[*machine.Record], err error) (bool, error) {
	if config.revision == 0 { // the request stored no config
		return false, nil
	}
	accepted := !machine.NeverAccepted(result.Doc, config.generation, err)
	// A non-zero Time means that the update wrote nothing, as for a client's retry. result may then
	// be old, and the rack may have been reset since, so check the current record.
	if err == nil && accepted && !result.Time.IsZero() {
		current, err := f.racks.View(ctx, rack)
		if err != nil {
			return false, err
		}
		accepted = current.Doc.ID == result.Doc.ID && current.Doc.Accepted == config.generation
	}
	if accepted {
		return err == nil, nil
	}
	return false, f.deleteConfig(rack, config)
}

// stageConfig stores the network config of a request if it differs from the rack's accepted config.
// req is the normalized request, and config is the config as the operator wrote it, which is the
// form that is stored. The result has generation 0 if the configs are equivalent.
//
// If base shows that the request will be rejected, stageConfig stores nothing and returns a
// placeholder generation; the record update then produces the error. If the rejection does not
// depend on the config, the accepted config is not read, because a reset may have deleted it.
func (f *function) stageConfig(ctx context.Context, rack string, base *machine.Record, kind string, req *wire.JoinRequest, config *wire.RackNetworkConfig) (stagedConfig, error) {
	subnet := req.RackNetworkConfig.RackSubnet
	placeholder := stagedConfig{generation: base.Accepted + 1}
	if base.Exists() {
		// Assume first that the request matches the record, to find the rejections that do not
		// depend on the config.
		if machine.Refusal(base, kind, subnet, true) != nil {
			return placeholder, nil
		}
		accepted, err := f.readCurrentConfig(ctx, rack, base)
		if err != nil {
			return stagedConfig{}, err
		}
		if rackconfig.Same(accepted, config) {
			return stagedConfig{}, nil
		}
		if machine.Refusal(base, kind, subnet, false) != nil {
			return placeholder, nil
		}
	}
	return f.storeConfig(ctx, rack, base.Accepted+1, config)
}
