package holder

import (
	"maps"
	"time"
)

// How replicas hear of each other. All times are by a clock that stands still while the process does: who was not heard meanwhile need
// not have been silent.
const (
	holderSays = 250 * time.Millisecond
	othersSay  = 2 * time.Second
	heldFor    = time.Second     // without a sign of the holder
	thereFor   = 5 * time.Second // without one of another replica
	ghostFor   = 6 * time.Minute // a server asks a silent client twice, two minutes apart, before it gives it up
	busyFor    = 10 * time.Second
)

// How often the holder subscribes, where others do once. Whoever falls silent without a word may keep its subscriptions at the server until
// that finds out, and what comes to them is lost: then the next one takes more. Each further subscription has the server copy, for each subject
// that it knows by heart, the list of all who listen: with 300 requests wait for 0.1 s when the holder stops, with 1,000 twice as long, and are
// slower all the time. But a change that comes to another replica costs as much as ten, so in a crowd the holder takes more.
const (
	shares      = 300
	crowd       = 4 // replicas
	crowdShares = 2 * shares
	ghostShares = 3 * shares
	mostShares  = 8 * shares // with those of all ops, a connection stays under the 10,000 subscriptions that deploy/nats permits
)

// Sign is a sign of life.
type Sign struct {
	ID     string `json:"id"`
	Holds  bool   `json:"holds,omitzero"`
	Shares int    `json:"shares,omitzero"` // it subscribes so many times more than once
	Bye    bool   `json:"bye,omitzero"`    // it is about to stop
}

// over tells whether of two holders this one stays.
func (s Sign) over(o Sign) bool {
	if s.Shares != o.Shares {
		return s.Shares > o.Shares
	}
	return s.ID < o.ID
}

// Replica is one that may be the holder, with what it knows of others.
type Replica struct {
	id     string
	others map[string]heard
	holds  bool
	alone  time.Duration    // since when no holder was heard
	ghosts map[string]heard // holders that fell silent, and may still have their subscriptions
	busy   time.Duration    // until then it shares as others do
	next   time.Duration    // to say something
}

type heard struct {
	Sign
	at time.Duration
}

// New makes a replica at a time. An id is its own.
func New(id string, now time.Duration) Replica { return Replica{id: id, alone: now, next: now} }

// Hear takes a sign of life.
func (r Replica) Hear(s Sign, now time.Duration) Replica {
	last, known := r.others[s.ID]
	if s.ID == r.id || s.ID == "" {
		return r
	}
	if _, ghost := r.ghosts[s.ID]; ghost && !s.Holds { // it takes its subscriptions back itself
		r.ghosts = without(r.ghosts, s.ID)
	}
	if s.Bye {
		r.others = without(r.others, s.ID)
		if last.Holds { // whoever is next need not wait
			r.alone = now - heldFor
		}
		return r
	}
	r.others = with(r.others, heard{s, now})
	if s.Holds {
		r.alone = now
	}
	if !known { // it does not know of this one
		r.next = now
	}
	return r
}

// Busy notes that it was asked for more than it can do: for a while others get their share.
func (r Replica) Busy(now time.Duration) Replica {
	if r.holds {
		r.busy = now + busyFor
	}
	return r
}

// Linked notes that there is a new connection: who was not heard until now need not have been silent.
func (r Replica) Linked(now time.Duration) Replica {
	r.others, r.alone, r.next = nil, now, now
	return r
}

// Look says what holds at a time.
func (r Replica) Look(now time.Duration) (Replica, Do) {
	for id, g := range r.ghosts {
		if now-g.at >= ghostFor {
			r.ghosts = without(r.ghosts, id)
		}
	}
	holder, lowest := Sign{}, true
	for id, o := range r.others {
		switch silent := now - o.at; {
		case o.Holds && silent <= heldFor:
			if holder.ID == "" || o.over(holder) {
				holder = o.Sign
			}
		case o.Holds:
			r.ghosts = with(r.ghosts, o)
			r.others = without(r.others, id)
			continue
		case silent > thereFor:
			r.others = without(r.others, id)
			continue
		}
		lowest = lowest && r.id < id
	}
	before := r.sign(now)
	switch {
	case r.holds:
		r.holds = holder.ID == "" || before.over(holder)
	case holder.ID == "" && (len(r.others) > 0 || len(r.ghosts) > 0) && lowest && now-r.alone >= heldFor:
		r.holds = true
	}
	do := Do{Shares: r.sign(now).Shares, Wait: holderSays, Helps: r.holds || holder.Shares == 0}
	if r.sign(now) != before || now >= r.next {
		sign := r.sign(now)
		do.Say, r.next = &sign, now+othersSay
		if r.holds {
			r.next = now + holderSays/2 // at the next look, also if that is early
		}
	}
	return r, do
}

func with(all map[string]heard, h heard) map[string]heard {
	all = without(all, h.ID)
	all[h.ID] = h
	return all
}

func without(all map[string]heard, id string) map[string]heard {
	rest := map[string]heard{}
	maps.Copy(rest, all)
	delete(rest, id)
	return rest
}

func (r Replica) sign(now time.Duration) Sign {
	s := Sign{ID: r.id, Holds: r.holds}
	if r.holds && now >= r.busy {
		s.Shares = shares
		if len(r.others)+1 >= crowd {
			s.Shares = crowdShares
		}
		for _, g := range r.ghosts {
			s.Shares = max(s.Shares, min(g.Shares*ghostShares/shares, mostShares))
		}
	}
	return s
}

// Bye is the last sign.
func (r Replica) Bye() Sign { return Sign{ID: r.id, Bye: true} }

// Do is what a replica does from a time on.
type Do struct {
	Say    *Sign // unless nil
	Shares int   // to subscribe so many times more than once
	Helps  bool  // it takes triggers: it is the holder, or none takes them all
	Wait   time.Duration
}
