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
func (w *simulation) stage(kind string, join *wire.JoinRequest) *Request {
	q := &Request{Kind: kind, Join: rackconfig.Normal(join), Base: w.rec, IDs: Fresh{w.newID(), "rack-" + w.newID()}}
	if w.rec.Exists() {
		if rackconfig.Same(w.configs[w.rec.Accepted], join.RackNetworkConfig) {
			return q
		}
		if Refusal(w.rec, kind, q.Join.RackNetworkConfig.RackSubnet, false) != nil {
			q.Config = w.rec.Accepted + 1
			return q
		}
	}
	for q.Config = w.rec.Accepted + 1; w.configs[q.Config] != nil; q.Config++ {
	}
	w.configs[q.Config], q.Stored = join.RackNetworkConfig, true
	return q
}

// begin is the second half: it applies the request, and stages it again if the record has changed.
func (w *simulation) begin(q *Request) (startResult, bool, error) {
	w.t.Helper()
	for {
		var out startResult
		before := w.rec
		changed, err := w.update(func(doc *Record) (_ bool, err error) {
			changed, err := q.Begin(doc)
			if out = (startResult{}); err == nil {
				out = startResult{doc.ID, doc.Accepted}
			}
			return changed, err
		})
		if q.Stored && NeverAccepted(w.rec, q.Config, err) {
			delete(w.configs, q.Config)
		}
		if errors.Is(err, ErrMoved) {
			q = w.stage(q.Kind, q.Join)
			continue
		}
		w.checkBegin(before, q, out, changed, err)
		return out, changed, err
	}
}

// complete applies a complete request once, without waiting for the join.
func (w *simulation) complete() (generation uint64, done bool, err error) {
	w.t.Helper()
	before := w.rec
	changed, err := w.update(func(doc *Record) (changed bool, err error) {
		changed, done, generation, err = Complete(doc)
		return changed, err
	})
	w.checkComplete(before, changed, done, generation, err)
	return generation, done, err
}

// reset runs a reset request to its end, with no other event in between.
func (w *simulation) reset(force bool) (unreachable []wire.Baseboard, err error) {
	w.t.Helper()
	if !w.rec.Exists() {
		return nil, wire.Errorf(wire.RackNotFound, "nothing is known of it")
	}
	if !w.rec.Resetting {
		if _, err := w.update(func(doc *Record) (bool, error) { doc.Resetting = true; return true, nil }); err != nil {
			return nil, err
		}
	}
	claimants := slices.DeleteFunc(w.boards(), func(b wire.Baseboard) bool { return w.sleds[b].silent || w.sleds[b].rackID != w.rec.RackID })
	for _, a := range Each(union(w.rec.Known, claimants), wire.SledReset, wire.SledForget{RackID: w.rec.RackID}) {
		s := w.sleds[a.To]
		if s.silent {
			unreachable = append(unreachable, a.To)
		} else if got := s.answer(w, a.Op, a.Body); got.Err != nil && got.Err.Code != wire.WrongRack {
			unreachable = append(unreachable, a.To)
		}
	}
	if len(unreachable) > 0 && !force {
		return unreachable, wire.Errorf(wire.Unavailable, "%d sleds did not answer", len(unreachable))
	}
	w.remove()
	return unreachable, nil
}
