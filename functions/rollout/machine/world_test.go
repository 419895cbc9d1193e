package machine

import (
	"cmp"
	"fmt"
	"slices"

	"muster/wire"
)

const second Millis = 1000

// world simulates everything around the state machine: the stored rollout, the declare function,
// and the true state of each hive.
type world struct {
	Record
	hives    []Hive // the rollout's stored progress for each hive
	hosts    []host // the true state of each hive
	now      Millis
	noSince  bool   // reports omit the time of the last state change
	violated string // the first invariant that was violated
}

// host is the true state of one hive and of its declaration.
type host struct {
	revision               uint64
	changeRev, rollbackRev uint64 // revisions of the rollout's change and rollback; 0 for none
	manualRev              uint64 // revision of an operator's change to the same agent; 0 for none
	cancelled              bool   // the rollout has cancelled its change
	delayed                bool   // a request for the change is delayed in the network
	servedWhenSent         bool   // the instance served when that request was sent

	condition  Condition
	downFor    Millis // as in an Observation
	stopped    bool   // a rollout has stopped its serving instance, which has not served since
	since      Millis // when the hive entered that condition
	healthy    bool
	wasHealthy bool   // was healthy, and has not been out of sync since
	budgeted   bool   // subject to the failure budget
	inherited  bool   // an earlier rollout left it unhealthy, and it has not been healthy since
	diedAt     Millis // time of its last report, if it has stopped reporting; otherwise 0
}

func (h *host) hasChange() bool { return h.changeRev != 0 && h.rollbackRev == 0 && h.manualRev == 0 }

// hiveName returns the name of hive i of n. Numbers are padded so that the names sort in order.
func hiveName(i, n int) string { return fmt.Sprintf("h%0*d", len(fmt.Sprint(n)), i+1) }

// newWorld returns a new rollout over n hives that have been in sync for a long time.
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

// inherit marks hive i as left unhealthy by an earlier rollout.
func (w *world) inherit(i int) {
	w.setCondition(i, OutOfSync)
	w.hosts[i].inherited, w.hosts[i].stopped = true, true
	Inherit(w.hives, []string{w.hives[i].Name, w.hives[i].Name})
}

func (w *world) clone() *world {
	c := *w
	c.hives, c.hosts = slices.Clone(w.hives), slices.Clone(w.hosts)
	return &c
}

// serves reports whether the instance is up or only restarting.
func (h *host) serves() bool { return h.condition != Silent && h.downFor < restartWindow && !h.stopped }

// setDown puts hive i out of sync, with an instance that has been down for d. One that is up has not
// applied its declaration.
func (w *world) setDown(i int, d Millis) {
	w.setCondition(i, OutOfSync)
	if h := &w.hosts[i]; d > 0 || !h.stopped {
		h.downFor = d
	}
}

// setCondition makes an instance that is out of sync one that has been down for long.
func (w *world) setCondition(i int, c Condition) {
	if w.hosts[i].downFor = forever; c == InSync {
		w.hosts[i].downFor, w.hosts[i].stopped = 0, false
	}
	if h := &w.hosts[i]; h.condition != c {
		// If reports omit the time, a restart of the agents during the silence is undetectable.
		h.healthy = c == InSync && w.noSince && h.wasHealthy && h.condition == Silent
		h.condition, h.since, h.wasHealthy = c, w.now, h.wasHealthy && c != OutOfSync
		if c == InSync && w.noSince && w.Ended() { // no pass observed the hive out of sync, and no report will show it
			h.healthy = !w.hives[i].Unwell
		}
	}
}

func (w *world) advanceTime(d Millis) {
	w.now += d
	for i := range w.hosts {
		if h := &w.hosts[i]; h.condition == InSync && cmp.Or(h.diedAt, w.now)-h.since >= w.Plan.HealthyFor {
			h.healthy, h.wasHealthy, h.inherited = true, true, false
		}
	}
}

// declare writes a new revision of hive i's declaration, which puts the hive out of sync.
func (w *world) declare(i int) uint64 {
	h := &w.hosts[i]
	if h.healthy, h.wasHealthy = false, false; h.condition != Silent {
		w.setDown(i, max(h.downFor, 1))
	}
	h.revision++
	return h.revision
}

// write is declare for a write of the rollout.
func (w *world) write(i int) uint64 {
	w.hosts[i].stopped = w.hosts[i].stopped || w.hosts[i].serves()
	return w.declare(i)
}

func (w *world) changeManually(i int) {
	if w.hosts[i].manualRev == 0 {
		w.hosts[i].manualRev = w.declare(i)
	}
}

func (w *world) observations() []Observation {
	all := make([]Observation, len(w.hosts))
	for i, h := range w.hosts {
		all[i] = Observation{Revision: h.revision, Has: h.hasChange(), Condition: h.condition, For: w.now - h.since, Follows: h.revision}
		if h.diedAt != 0 {
			all[i].Age = w.now - h.diedAt
		}
		all[i].downFor, all[i].applied, all[i].otherConfig = h.downFor, h.condition == InSync, h.condition == OutOfSync && h.downFor == 0
		all[i].WasOff = h.condition == Silent && !h.wasHealthy
		if w.noSince || h.condition == Silent {
			all[i].For = UnknownDuration
		}
	}
	return all
}

// passFault is a fault that is injected into a reconcile pass.
type passFault int

const (
	noFault         passFault = iota
	crashed                   // the requests are executed, but nothing is saved
	repliesLost               // the requests are executed, but no reply arrives
	requestsDelayed           // the requests are not executed now; changes may arrive later
)

// reconcile runs one pass as the driver would, and checks the invariants.
func (w *world) reconcile(f passFault) {
	if w.Ended() {
		return
	}
	pass := Pass{Record: w.Record, Hives: slices.Clone(w.hives), Sights: w.observations(), Now: w.now}
	var results []Result
	for _, o := range pass.Requests() {
		w.checkRequest(o)
		if f == requestsDelayed {
			h := &w.hosts[o.Hive]
			h.delayed = h.delayed || o.Verb == Write
			h.servedWhenSent = h.servedWhenSent || o.Verb == Write && h.serves()
		} else if a := w.execute(o); f == noFault {
			results = append(results, a)
		}
	}
	if f == crashed {
		return
	}
	pass.Sights = w.observations()
	pass.Advance(results)
	w.checkPass(&pass)
	if !slices.Equal(pass.Hives, w.hives) || pass.NeedsSave(&w.Record) {
		w.Record, w.hives = pass.Record, pass.Hives
	}
}

// execute simulates the declare function's handling of a request.
func (w *world) execute(o Request) Result {
	h, a := &w.hosts[o.Hive], Result{Order: o}
	switch o.Verb {
	case Check:
	case Write:
		if h.acceptsChange() {
			w.checkChange(o.Hive)
			h.budgeted = (h.healthy || h.inherited) && w.hives[o.Hive].Counts
			h.changeRev = w.write(o.Hive)
		}
	case Abandon:
		h.cancelled = true
	case Undo:
		if h.hasChange() {
			w.checkChange(o.Hive)
			h.budgeted = h.healthy && w.hives[o.Hive].Counts
			h.rollbackRev = w.write(o.Hive)
		}
		if a.Refused = h.rollbackRev == 0; a.Refused {
			a.Left = Touched
		}
	}
	for revision := h.revision; revision > w.hives[o.Hive].At; revision-- {
		line := wire.HistoryLine{Revision: revision}
		switch revision {
		case h.changeRev:
			line.RequestIDs = []string{w.ChangeID()}
		case h.rollbackRev:
			line.RequestIDs = []string{w.RollbackID()}
		case h.manualRev:
			line.Agents = map[string]wire.AgentChange{"web": {}}
		}
		w.Read(&a, line)
	}
	return a
}

// acceptsChange reports whether the declare function would write the rollout's change.
func (h *host) acceptsChange() bool { return h.changeRev == 0 && h.manualRev == 0 && !h.cancelled }

// deliverDelayed delivers the change requests that were delayed.
func (w *world) deliverDelayed() {
	for i := range w.hosts {
		h := &w.hosts[i]
		switch {
		case !h.delayed || !h.acceptsChange():
		case w.hives[i].Slot || h.servedWhenSent:
			h.changeRev = w.write(i)
		default: // it was sent to a dead instance; see the package comment
			h.changeRev = w.declare(i)
		}
		h.delayed, h.servedWhenSent = false, false
	}
}

// event is a named action on the world.
type event struct {
	name string
	do   func(*world)
}

// disruptions returns the operator actions and faults that tests may inject.
func disruptions(hives int) []event {
	all := []event{
		{"pause", func(w *world) { w.Pause() }},
		{"resume", func(w *world) { w.Resume() }},
		{"return", func(w *world) { w.RollBack() }},
		{"crash", func(w *world) { w.reconcile(crashed) }},
		{"replies-lost", func(w *world) { w.reconcile(repliesLost) }},
		{"delay", func(w *world) { w.reconcile(requestsDelayed) }},
		{"deliver", (*world).deliverDelayed},
	}
	for i := range hives {
		all = append(all, event{fmt.Sprint("edit h", i+1), func(w *world) { w.changeManually(i) }})
	}
	return all
}
