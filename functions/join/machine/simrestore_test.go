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
func (sim *simulation) latestBackup() backup { return backup{sim.rec, maps.Clone(sim.configs)} }

// restore replaces the control plane by one that was started from b.
func (sim *simulation) restore(b backup) {
	sim.rec, sim.configs, sim.since, sim.restored = b.rec, maps.Clone(b.configs), sim.now, true
	sim.older, sim.rounds, sim.inFlight = nil, map[int]*round{}, nil
}

// observe returns the reply of join.status.
func (sim *simulation) observe() Status {
	r := sim.rec.At(sim.now)
	s := Describe("r1", r)
	s.Observe(r, sim.identities())
	return s
}

// unrecorded returns the ID of a rack without a record, or "".
func (sim *simulation) unrecorded() string {
	for _, b := range sim.boards() {
		if s := sim.sleds[b]; !s.silent && s.committed != 0 && s.rackID != sim.rec.RackID {
			return s.rackID
		}
	}
	return ""
}

// adopt runs an adopt request to its end, for the unrecorded rack if there is one.
func (sim *simulation) adopt(force bool) (bool, error) {
	sim.t.Helper()
	base, id := sim.rec.At(sim.now), sim.unrecorded()
	if id == "" {
		id = base.RackID
	}
	a, err := Adopt(base, Fresh{sim.newID(), id}, sim.ask(base, sim.boards(), wire.SledRackState), force)
	if err != nil {
		return false, err
	}
	generation := uint64(0)
	if n := a.Network; n != nil && a.Needed() {
		if generation = n.Generation; a.Disputed || sim.configs[generation] != nil && !rackconfig.Same(sim.configs[generation], n.Config) {
			for generation = a.Highest + 1; sim.configs[generation] != nil; generation++ {
			}
		}
		sim.configs[generation] = n.Config
	}
	sim.restored = sim.restored || a.Needed()
	changed, err := sim.update(func(doc *Record) (bool, error) {
		next := doc.At(sim.now).Clone()
		changed, err := a.Apply(next, generation)
		if changed {
			*doc = *next
		}
		return changed, err
	})
	for _, commit := range a.Commits() {
		if s := sim.sleds[commit.To]; s.answer(sim, commit.Op, commit.Body).Err == nil {
			sim.recordSuccess(s, commit.Body.(recommit).Commit)
		}
	}
	return changed, err
}
