package hive

import (
	"maps"
	"time"

	"muster/wire"
)

// offlineAfter is how long a hive that may start without a network waits to see its declaration.
const offlineAfter = 3 * time.Second

// loan is what was started on the word of a declaration that was kept. The true one takes it over by naming it; the rest is stopped.
type loan struct {
	seen      bool // the true declaration, or its removal
	fromStore bool
	borrowed  map[string]string // configs by agent. Kept before it is acted on, so that the next process knows
	unkept    bool              // it has changed
}

// owe takes what an earlier process has borrowed.
func (p *plan) owe(borrowed map[string]string) {
	p.borrowed = map[string]string{}
	maps.Copy(p.borrowed, borrowed)
	for name, config := range borrowed {
		p.accept(p.agent(name), config)
	}
}

// assume takes a declaration that was kept. Nothing is destroyed on its word: a newer one, which could not be kept, may have created the
// agent again. An agent whose predecessor may still be here waits for the live declaration.
func (p *plan) assume(revision uint64, record []byte) error {
	declared, err := read(record)
	if err != nil {
		return err
	}
	maps.DeleteFunc(declared, func(name string, d wish) bool {
		return d.state == wire.Destroyed || p.agent(name).replacedBy(d.replaces, revision)
	})
	p.fromStore = true
	p.wish(revision, declared)
	for _, a := range p.order { // at once, so that it is kept in one write
		p.borrow(a)
	}
	return nil
}

// borrow takes that an agent is about to be brought to its state.
func (p *plan) borrow(a *agent) {
	starts := a.wanted == wire.Up && !a.runs || a.wanted == wire.Paused && !p.runner
	if _, borrowed := p.borrowed[a.name]; p.fromStore && starts && !borrowed {
		p.borrowed[a.name], p.unkept = a.config, true
	}
}

// repay has a borrowed agent stopped that the true declaration does not name, and forgets one that is named or stopped.
func (p *plan) repay(a *agent) {
	if _, borrowed := p.borrowed[a.name]; !borrowed || !p.seen {
		return
	}
	if !a.declared {
		if a.wanted = wire.Offline; a.state != wire.Offline {
			return
		}
		a.wanted = ""
	}
	delete(p.borrowed, a.name)
	p.unkept = true
}
