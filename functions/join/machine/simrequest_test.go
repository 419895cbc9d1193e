package machine

import (
	"errors"
	"slices"

	"muster/functions/join/rackconfig"
	"muster/wire"
)

// startResult is the reply to a start or initialize request.
type startResult struct {
	ID         string
	Generation uint64
}

// stage is the first half of a start or initialize request: it evaluates the request against the
// record and stores its network config if needed.
func (sim *simulation) stage(kind string, join *wire.JoinRequest) *Request {
	q := &Request{Kind: kind, Join: rackconfig.Normal(join), Base: sim.rec, IDs: Fresh{sim.newID(), "rack-" + sim.newID()}}
	if sim.rec.Exists() {
		if rackconfig.Same(sim.configs[sim.rec.Accepted], join.RackNetworkConfig) {
			return q
		}
		if Refusal(sim.rec, kind, q.Join.RackNetworkConfig.RackSubnet, false) != nil {
			q.Config = sim.rec.Accepted + 1
			return q
		}
	}
	for q.Config = sim.rec.Accepted + 1; sim.configs[q.Config] != nil; q.Config++ {
	}
	sim.configs[q.Config], q.Stored = join.RackNetworkConfig, true
	return q
}

// begin is the second half: it applies the request, and stages it again if the record has changed.
func (sim *simulation) begin(q *Request) (startResult, bool, error) {
	sim.t.Helper()
	for {
		var out startResult
		before := sim.rec
		changed, err := sim.update(func(doc *Record) (_ bool, err error) {
			changed, err := q.Begin(doc)
			if out = (startResult{}); err == nil {
				out = startResult{doc.ID, doc.Accepted}
			}
			return changed, err
		})
		if q.Stored && NeverAccepted(sim.rec, q.Config, err) {
			delete(sim.configs, q.Config)
		}
		if errors.Is(err, ErrMoved) {
			q = sim.stage(q.Kind, q.Join)
			continue
		}
		sim.checkBegin(before, q, out, changed, err)
		return out, changed, err
	}
}

// complete applies a complete request once, without waiting for the join.
func (sim *simulation) complete() (generation uint64, done bool, err error) {
	sim.t.Helper()
	before := sim.rec
	changed, err := sim.update(func(doc *Record) (changed bool, err error) {
		changed, done, generation, err = Complete(doc)
		return changed, err
	})
	sim.checkComplete(before, changed, done, generation, err)
	return generation, done, err
}

// reset runs a reset request to its end, with no other event in between.
func (sim *simulation) reset(force bool) (unreachable []wire.Baseboard, err error) {
	sim.t.Helper()
	if !sim.rec.Exists() {
		return nil, wire.Errorf(wire.RackNotFound, "no such rack")
	}
	if !sim.rec.Resetting {
		if _, err := sim.update(func(doc *Record) (bool, error) { doc.Resetting = true; return true, nil }); err != nil {
			return nil, err
		}
	}
	claimants := slices.DeleteFunc(sim.boards(), func(b wire.Baseboard) bool { return sim.sleds[b].silent || sim.sleds[b].rackID != sim.rec.RackID })
	for _, a := range Each(union(sim.rec.Known, claimants), wire.SledReset, wire.SledForget{RackID: sim.rec.RackID}) {
		s := sim.sleds[a.To]
		if s.silent {
			unreachable = append(unreachable, a.To)
		} else if got := s.answer(sim, a.Op, a.Body); got.Err != nil && got.Err.Code != wire.WrongRack {
			unreachable = append(unreachable, a.To)
		}
	}
	if len(unreachable) > 0 && !force {
		return unreachable, wire.Errorf(wire.Unavailable, "%d sleds did not answer", len(unreachable))
	}
	sim.remove()
	return unreachable, nil
}
