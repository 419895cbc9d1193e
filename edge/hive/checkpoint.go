package hive

// checkpoint is what a hive with a store saves about an agent. Unlike the hive's last report, it
// survives the loss or restore of a bucket.
type checkpoint struct {
	Revision uint64 `json:"revision"`         // life.had
	Settled  uint64 `json:"settled,omitzero"` // life.settled
}

// checkpoints returns the state to save, by agent.
func (p *plan) checkpoints() map[string]checkpoint {
	all := map[string]checkpoint{}
	for _, a := range p.order {
		if a.had != 0 || a.settled != 0 {
			all[a.name] = checkpoint{Revision: a.had, Settled: a.settled}
		}
	}
	return all
}

// restore loads what an earlier process saved.
func (p *plan) restore(k kept) {
	p.owe(k.Borrowed)
	for name, c := range k.Agents {
		a := p.agent(name)
		a.had, a.settled, a.noted = c.Revision, c.Settled, c.Revision != 0
	}
	if k.Agents != nil {
		return
	}
	declared, _ := read([]byte(k.Record)) // older releases saved only the declaration
	for name, d := range declared {
		if d.replaces >= k.Revision {
			p.agent(name).settled = d.replaces
		}
	}
}
