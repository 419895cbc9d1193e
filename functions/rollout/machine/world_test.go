package machine

import (
	"cmp"
	"fmt"
	"slices"

	"muster/wire"
)

const second Millis = 1000

// world is a stored rollout, declare, and the hives as they really are.
type world struct {
	Record
	hives  []Hive
	hosts  []host
	now    Millis
	untold bool   // reports have no since
	broken string // the first invariant that did not hold
}

// host is a hive's declaration, and the hive.
type host struct {
	revision          uint64
	forth, back, hand uint64 // the revisions of its change, its return, and a change by hand
	calledOff, late   bool   // late: a request for the change is held up on its way

	condition  Condition
	since      Millis
	healthy    bool
	wasHealthy bool // and has not been out of sync since
	counts     bool
	inherited  bool   // an earlier rollout left it unhealthy, and it has not been healthy since
	died       Millis // when it made its last report, which is not stale yet; 0 while it reports
}

func (h *host) has() bool { return h.forth != 0 && h.back == 0 && h.hand == 0 }

// hiveName pads numbers, so that the names of n hives are in order.
func hiveName(i, n int) string { return fmt.Sprintf("h%0*d", len(fmt.Sprint(n)), i+1) }

// newWorld has hives that have long been in sync.
func newWorld(n int, p Plan) *world {
	w := &world{now: 1_000_000 * second}
	p.Agents = map[string]*wire.Agent{"web": {State: wire.Up}}
	w.Record = Begin("id", p, n, w.now)
	for i := range n {
		w.hives = append(w.hives, Hive{Name: hiveName(i, n), At: 1})
		w.hosts = append(w.hosts, host{revision: 1, condition: InSync, healthy: true, wasHealthy: true})
	}
	return w
}

// inherit makes a hive one that an earlier rollout left unhealthy.
func (w *world) inherit(i int) {
	w.set(i, Off)
	w.hosts[i].inherited = true
	Inherit(w.hives, []string{w.hives[i].Name})
}

func (w *world) clone() *world {
	c := *w
	c.hives, c.hosts = slices.Clone(w.hives), slices.Clone(w.hosts)
	return &c
}

func (w *world) set(i int, c Condition) {
	if h := &w.hosts[i]; h.condition != c {
		// Without since, nobody can tell whether its agents restarted while it was silent.
		h.healthy = c == InSync && w.untold && h.wasHealthy && h.condition == Silent
		h.condition, h.since, h.wasHealthy = c, w.now, h.wasHealthy && c != Off
		if c == InSync && w.untold && w.Ended() { // nobody has seen that it was off, and no report will tell
			h.healthy = !w.hives[i].Unwell
		}
	}
}

func (w *world) pass(d Millis) {
	w.now += d
	for i := range w.hosts {
		if h := &w.hosts[i]; h.condition == InSync && cmp.Or(h.died, w.now)-h.since >= w.Plan.HealthyFor {
			h.healthy, h.wasHealthy, h.inherited = true, true, false
		}
	}
}

// declare makes a revision that the hive has yet to follow.
func (w *world) declare(i int) uint64 {
	h := &w.hosts[i]
	if h.healthy, h.wasHealthy = false, false; h.condition == InSync {
		w.set(i, Off)
	}
	h.revision++
	return h.revision
}

func (w *world) byHand(i int) {
	if w.hosts[i].hand == 0 {
		w.hosts[i].hand = w.declare(i)
	}
}

func (w *world) sights() []Sight {
	all := make([]Sight, len(w.hosts))
	for i, h := range w.hosts {
		all[i] = Sight{Revision: h.revision, Has: h.has(), Condition: h.condition, For: w.now - h.since, Follows: h.revision}
		if h.died != 0 {
			all[i].Age = w.now - h.died
		}
		all[i].WasOff = h.condition == Silent && !h.wasHealthy
		if w.untold || h.condition == Silent {
			all[i].For = Untold
		}
	}
	return all
}

// fate is what becomes of a look.
type fate int

const (
	whole   fate = iota
	crashed      // its orders are carried out, and nothing is stored
	unheard      // they are carried out, and no answer comes
	heldUp       // they are not carried out, but changes may arrive later
)

func (w *world) look(f fate) {
	if w.Ended() {
		return
	}
	l := Look{Record: w.Record, Hives: slices.Clone(w.hives), Sights: w.sights(), Now: w.now}
	var answers []Answer
	for _, o := range l.Orders() {
		w.checkOrder(o)
		if f == heldUp {
			w.hosts[o.Hive].late = w.hosts[o.Hive].late || o.Verb == Forth
		} else if a := w.carryOut(o); f == whole {
			answers = append(answers, a)
		}
	}
	if f == crashed {
		return
	}
	l.Sights = w.sights()
	l.Advance(answers)
	w.checkLook(&l)
	if !slices.Equal(l.Hives, w.hives) || l.Newsworthy(&w.Record) {
		w.Record, w.hives = l.Record, l.Hives
	}
}

func (w *world) carryOut(o Order) Answer {
	h, a := &w.hosts[o.Hive], Answer{Order: o}
	switch o.Verb {
	case Check:
	case Forth:
		if h.open() {
			w.checkChange(o.Hive)
			h.counts = (h.healthy || h.inherited) && w.hives[o.Hive].Counts
			h.forth = w.declare(o.Hive)
		}
	case CallOff:
		h.calledOff = true
	case Undo:
		if h.has() {
			w.checkChange(o.Hive)
			h.back = w.declare(o.Hive)
		}
		if a.Refused = h.back == 0; a.Refused {
			a.Left = Touched
		}
	}
	for revision := h.revision; revision > w.hives[o.Hive].At; revision-- {
		line := wire.HistoryLine{Revision: revision}
		switch revision {
		case h.forth:
			line.RequestIDs = []string{w.ForthID()}
		case h.back:
			line.RequestIDs = []string{w.BackID()}
		case h.hand:
			line.Agents = map[string]wire.AgentChange{"web": {}}
		}
		w.Read(&a, line)
	}
	return a
}

// open tells whether declare would make the change.
func (h *host) open() bool { return h.forth == 0 && h.hand == 0 && !h.calledOff }

// arrive delivers what was held up.
func (w *world) arrive() {
	for i := range w.hosts {
		h := &w.hosts[i]
		if h.late && h.open() {
			h.forth = w.declare(i)
		}
		h.late = false
	}
}

// mishap is something that happens only so often.
type mishap struct {
	name string
	do   func(*world)
}

func mishaps(hives int) []mishap {
	all := []mishap{
		{"pause", func(w *world) { w.Pause() }},
		{"resume", func(w *world) { w.Resume() }},
		{"return", func(w *world) { w.Return() }},
		{"crash", func(w *world) { w.look(crashed) }},
		{"unheard", func(w *world) { w.look(unheard) }},
		{"held-up", func(w *world) { w.look(heldUp) }},
		{"arrive", (*world).arrive},
	}
	for i := range hives {
		all = append(all, mishap{fmt.Sprint("hand h", i+1), func(w *world) { w.byHand(i) }})
	}
	return all
}
