//go:build faults

package acceptance

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"muster/wire"
)

// operator declares agents of one hive, one after the other. He waits for a second, then does something else, and may come
// back to any of it later.
type operator struct {
	d      *disorder
	draw   *rand.Rand
	hive   string
	wishes []*wish
}

// wish is one request, and when it was sent.
type wish struct {
	id, op, agent string
	state         wire.State
	sent          []window // until the one who sent it waits no more
	revision      uint64   // acknowledged; 0: not so far
	changed       bool
	acked         time.Time
}

func (w *wish) String() string {
	return fmt.Sprintf("%s (%s %s %s, sent %d times)", w.id, w.op, w.agent, w.state, len(w.sent))
}

const (
	patience = time.Second // of an operator
	// lateness is by how much a request may be younger to the product than to its sender: what a busy machine and the way take.
	lateness = 2500 * time.Millisecond
	// memory is for how long the product surely knows an outcome.
	memory = 9 * time.Minute
)

func (d *disorder) begin(i int, hive string) *operator {
	o := &operator{d: d, draw: rand.New(rand.NewPCG(d.draw.Uint64(), uint64(i))), hive: hive}
	d.changes(60*time.Millisecond, o.round)
	return o
}

func (o *operator) round(n int) {
	if len(o.wishes) > 0 && o.draw.IntN(5) == 0 {
		w := o.wishes[o.draw.IntN(len(o.wishes))]
		if o.draw.IntN(2) == 0 {
			w = o.wishes[len(o.wishes)-1]
		}
		if time.Since(w.sent[0].began) < memory {
			o.d.repeated.Add(1)
			o.send(w)
			return
		}
	}
	w := &wish{id: fmt.Sprintf("%s-%d", o.hive, n), op: "set", agent: string("abc"[o.draw.IntN(3)])}
	w.state = []wire.State{wire.Up, wire.Offline, wire.Paused}[o.draw.IntN(3)]
	switch o.draw.IntN(8) {
	case 0:
		w.state = wire.Destroyed
	case 1, 2:
		w.op = "create"
	}
	o.wishes = append(o.wishes, w)
	o.send(w)
}

func (o *operator) send(w *wish) {
	began := time.Now()
	w.sent = append(w.sent, window{began, began.Add(patience)})
	a, err := try(o.d.nc, patience, "muster.declare."+w.op+"."+o.hive+"."+w.agent, state(string(w.state)),
		wire.HeaderRequestID, w.id, wire.HeaderTimeout, patience.String())
	o.d.asked.Add(1)
	switch {
	case err != nil: // nobody is there, or has an answer
		return
	case a.failure != nil && (a.failure.Retryable || a.failure.Code == wire.AgentDestroyed):
		o.d.refused.Add(1)
		return
	case a.failure != nil:
		o.d.wrong("%v is refused: %s", w, a.raw)
		return
	}
	if w.revision != 0 && !o.d.lostSince(w.acked) && (a.decl.Revision != w.revision || a.decl.Changed != w.changed) {
		o.d.wrong("%v was answered revision %d, changed %t, and later %s", w, w.revision, w.changed, a.raw)
	}
	if w.revision == 0 || o.d.lostSince(w.acked) {
		w.revision, w.changed, w.acked = a.decl.Revision, a.decl.Changed, time.Now()
	}
}

// judge holds what is stored of the hive against what its operator was told.
func (o *operator) judge() {
	stored := o.d.revisions(wire.BucketWanted, o.hive)
	byID, at := map[string]revised{}, map[uint64]revised{}
	for i, r := range stored {
		at[r.revision] = r
		if i > 0 {
			o.step(stored[i-1], r)
		}
		if r.request == "" {
			continue
		}
		if twice, is := byID[r.request]; is {
			o.d.wrong("hive %s: request %s is done at revision %d and again at %d", o.hive, r.request, twice.revision, r.revision)
		}
		byID[r.request] = r
	}
	if len(stored) == 0 {
		return
	}
	var acked []*wish
	for _, w := range o.wishes {
		if w.revision < stored[0].revision || !w.changed || o.d.lostSince(w.acked) {
			continue
		}
		acked = append(acked, w)
		r, is := at[w.revision]
		if !is || r.request != w.id && r.changes < 2 {
			o.d.wrong("hive %s: %v was acknowledged at revision %d, which is %+v", o.hive, w, w.revision, r)
		}
	}
	slices.SortFunc(acked, func(a, b *wish) int { return cmp.Compare(a.revision, b.revision) })
	for _, w := range o.wishes {
		r, is := byID[w.id]
		if !is {
			continue
		}
		for _, newer := range acked { // each is sent when the operator is done with the one before
			if newer == w || newer.revision >= r.revision {
				continue
			}
			awaited := slices.ContainsFunc(w.sent, func(s window) bool { return s.ended.Add(lateness).After(newer.sent[0].began) })
			if !awaited {
				o.d.wrong("hive %s: %v, which nobody waited for any more, is done at revision %d, %s, over the newer %v, acknowledged at %d",
					o.hive, w, r.revision, r.time.Format("15:04:05.000"), newer, newer.revision)
				return
			}
		}
	}
}

// step holds a revision to the one before it: agents stay, and only create brings one back.
func (o *operator) step(before, now revised) {
	for name, was := range before.agents {
		is, there := now.agents[name]
		switch {
		case !there:
			o.d.wrong("hive %s: agent %s is gone at revision %d", o.hive, name, now.revision)
		case was == wire.Destroyed && is != was && now.changes < 2 && o.op(now.request) != "create":
			o.d.wrong("hive %s: agent %s is %s again at revision %d by %s", o.hive, name, is, now.revision, now.request)
		case was != is && now.changes < 2 && o.agent(now.request) != name:
			o.d.wrong("hive %s: agent %s is changed at revision %d by a request for another: %s", o.hive, name, now.revision, now.request)
		}
	}
}

func (o *operator) wish(id string) wish {
	for _, w := range o.wishes {
		if w.id == id {
			return *w
		}
	}
	return wish{}
}

func (o *operator) op(id string) string    { return o.wish(id).op }
func (o *operator) agent(id string) string { return o.wish(id).agent }
