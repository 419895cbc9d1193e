package machine

import (
	"maps"

	"muster/functions/join/rackconfig"
	"muster/wire"
)

// backup is one revision of a rack's record, with the network configs that were stored at the time.
type backup struct {
	rec     *Record
	configs map[uint64]*wire.RackNetworkConfig
}

// latestBackup returns a backup of the present state.
func (w *simulation) latestBackup() backup { return backup{w.rec, maps.Clone(w.configs)} }

// restore replaces the control plane by one that was started from b.
func (w *simulation) restore(b backup) {
	w.rec, w.configs, w.since, w.restored = b.rec, maps.Clone(b.configs), w.now, true
	w.older, w.rounds, w.inFlight = nil, map[int]*round{}, nil
}

// observe returns the reply of join.status.
func (w *simulation) observe() Status {
	r := w.rec.At(w.now)
	s := Describe("r1", r)
	s.Observe(r, w.identities())
	return s
}

// unrecorded returns the ID of a rack without a record, or "".
func (w *simulation) unrecorded() string {
	for _, b := range w.boards() {
		if s := w.sleds[b]; !s.silent && s.committed != 0 && s.rackID != w.rec.RackID {
			return s.rackID
		}
	}
	return ""
}

// adopt runs an adopt request to its end, for the unrecorded rack if there is one.
func (w *simulation) adopt(force bool) (bool, error) {
	w.t.Helper()
	base, id := w.rec.At(w.now), w.unrecorded()
	if id == "" {
		id = base.RackID
	}
	a, err := Adopt(base, Fresh{w.newID(), id}, w.ask(base, w.boards(), wire.SledRackState), force)
	if err != nil {
		return false, err
	}
	generation := uint64(0)
	if n := a.Network; n != nil && a.Needed() {
		if generation = n.Generation; a.Disputed || w.configs[generation] != nil && !rackconfig.Same(w.configs[generation], n.Config) {
			for generation = a.Highest + 1; w.configs[generation] != nil; generation++ {
			}
		}
		w.configs[generation] = n.Config
	}
	w.restored = w.restored || a.Needed()
	changed, err := w.update(func(doc *Record) (bool, error) {
		next := doc.At(w.now).Clone()
		changed, err := a.Apply(next, generation)
		if changed {
			*doc = *next
		}
		return changed, err
	})
	for _, commit := range a.Commits() {
		if s := w.sleds[commit.To]; s.answer(w, commit.Op, commit.Body).Err == nil {
			w.recordSuccess(s, commit.Body.(recommit).Commit)
		}
	}
	return changed, err
}
