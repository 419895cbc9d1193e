package machine

import (
	"crypto/sha3"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// simulation models one rack: its stored record, its sleds, and the messages in flight between the
// sleds and the drivers. It replaces the I/O of package join. Nothing happens spontaneously: a test
// triggers one event at a time, in any order.
type simulation struct {
	t      failer
	now    time.Time
	lastID int // for newID

	rec      *Record                            // the stored record; never modified in place
	since    time.Time                          // when rec was stored
	older    []*Record                          // earlier versions of rec, for drivers that read a stale record
	backups  []backup                           // every revision, for a restore
	configs  map[uint64]*wire.RackNetworkConfig // stored network configs, by generation
	sleds    map[wire.Baseboard]*modelSled
	inFlight []*message
	rounds   map[int]*round // the unfinished round of each driver

	history
}

// failer is *testing.T or *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// message is a message in flight: a driver's request, a coordinator's prepare, or the reply to
// either.
type message struct {
	to       wire.Baseboard
	round    *round        // the driver round that sent the request; nil for a prepare
	ask      int           // index in round.requests
	body     any           // request body
	sender   *modelSled    // coordinator that sent the prepare
	key      int           // exchange key to which the prepare's share is encrypted
	task     *coordination // the sender's task when it sent the prepare
	reply    *SledReply    // set in the reply to a driver's request
	prepared bool          // set in the reply to a successful prepare
	isReply  bool
}

// round is one step of a driver, from reading the record to writing it.
type round struct {
	base     *Record
	requests []SledRequest
	replies  map[int]SledReply // by index in requests
	losses   int               // history.losses when the round began
}

func newSimulation(t failer, sleds ...wire.Baseboard) *simulation {
	sim := &simulation{
		t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), rec: &Record{},
		configs: map[uint64]*wire.RackNetworkConfig{}, sleds: map[wire.Baseboard]*modelSled{}, rounds: map[int]*round{},
		history: newHistory(),
	}
	for _, b := range sleds {
		sim.sleds[b] = newModelSled(b)
	}
	return sim
}

func (sim *simulation) newID() string {
	sim.lastID++
	return fmt.Sprint(sim.lastID)
}

// update mimics store.Update: change gets a copy of the record, which is stored if change reports a
// modification. update fails the test if that report is wrong or an invariant is violated.
func (sim *simulation) update(change func(*Record) (bool, error)) (changed bool, err error) {
	sim.t.Helper()
	doc := sim.rec.Clone()
	before := string(encodeRecord(doc))
	changed, err = change(doc)
	after := string(encodeRecord(doc))
	switch {
	case err != nil && changed:
		sim.t.Fatalf("an update failed, but reported a change: %v", err)
	case !changed && before != after:
		sim.t.Fatalf("an update changed the record, but reported no change\nbefore %s\nafter  %s", before, after)
	case changed && before == after:
		sim.t.Fatalf("an update reported a change, but changed nothing\n%s", after)
	case changed:
		sim.checkWrite(sim.rec, doc, after)
		sim.older = append(sim.older, sim.rec)
		sim.rec, sim.since = doc, sim.now
		sim.backups = append(sim.backups, backup{doc, maps.Clone(sim.configs)})
	}
	return changed, err
}

// remove deletes the rack, as the last step of a reset does.
func (sim *simulation) remove() {
	sim.rec, sim.older, sim.rescued = &Record{}, nil, false
	clear(sim.configs)
	clear(sim.subnets)
}

// sendRequests is the first half of a driver's step: it plans on base, which may be stale, and
// sends the requests.
func (sim *simulation) sendRequests(driver int, base *Record) {
	sim.t.Helper()
	age := time.Duration(0)
	if base == sim.rec {
		age = sim.age()
	}
	r := &round{base: base, requests: Plan(base, age), replies: map[int]SledReply{}, losses: sim.losses}
	if (base.State == Requested || base.State == Starting) && base.Behind(sim.ask(base, nil, wire.SledIdentity)) != nil && sim.restored {
		r.requests = nil
	}
	sim.rounds[driver] = r
	for i, a := range r.requests {
		body := a.Body
		if t, ok := body.(OnTrial); ok {
			var err *wire.Error
			t.Back.Config = sim.configs[t.Back.Generation]
			if body, err = t.For(sim.identityWithClock(a.To), sim.now); err != nil {
				r.replies[i] = SledReply{From: a.To, Op: a.Op, Err: err}
				continue
			}
		}
		if n, ok := body.(wire.SledNetworkConfig); ok {
			if n.Config = sim.configs[n.Generation]; n.Config == nil {
				sim.t.Fatalf("the config of generation %d is to be sent and was never stored", n.Generation)
			}
			body = n
		}
		sim.checkSent(base, a)
		sim.inFlight = append(sim.inFlight, &message{to: a.To, round: r, ask: i, body: body})
	}
}

// write is the second half of a driver's step: it applies the replies received so far, and treats
// the others as missing. It reports whether the record changed.
func (sim *simulation) write(driver int) bool {
	sim.t.Helper()
	r := sim.rounds[driver]
	delete(sim.rounds, driver)
	if len(r.requests) == 0 {
		return false
	}
	replies := make([]SledReply, len(r.requests))
	for i, a := range r.requests {
		got, ok := r.replies[i]
		if !ok {
			got = Silent(a)
		}
		replies[i] = got
	}
	var ids []string
	if r.base.State == Committing {
		for range r.base.Peers {
			ids = append(ids, sim.newID())
		}
	}
	changed, err := sim.update(func(doc *Record) (bool, error) {
		if !doc.Exists() {
			return false, nil
		}
		age := sim.age()
		if r.base != sim.rec {
			age = 0
		}
		return ApplyReplies(r.base, doc, replies, sim.now, ids, age), nil
	})
	if err != nil {
		sim.t.Fatalf("absorb: %v", err)
	}
	if changed {
		sim.checkNoLostSled(r)
	}
	sim.now = sim.now.Add(time.Millisecond)
	return changed
}

// age returns the age to pass to Plan and ApplyReplies: the real age of the record while a
// coordinator is at work, and otherwise a value long enough for problems to be stored.
func (sim *simulation) age() time.Duration {
	if sim.rec.State == Reconfiguring || sim.rec.State == Preparing {
		return sim.now.Sub(sim.since)
	}
	return problemTextDelay
}

// deliver delivers a message and puts its reply in flight. A silent sled drops requests.
func (sim *simulation) deliver(msg *message) {
	s := sim.sleds[msg.to]
	switch {
	case msg.isReply && msg.round != nil:
		msg.round.replies[msg.ask] = *msg.reply
	case msg.isReply:
		if msg.sender.task == msg.task && msg.prepared && !slices.Contains(msg.task.acked, msg.to) {
			msg.task.acked = append(msg.task.acked, msg.to)
			if len(msg.task.acked) == len(msg.task.request.Members) {
				sim.fullyAcked[epochOf{msg.task.request.RackID, msg.task.request.Epoch}] = true
			}
		}
	case s.silent:
	case msg.round != nil:
		a := s.answer(sim, msg.round.requests[msg.ask].Op, msg.body)
		if a.Err == nil {
			sim.recordSuccess(s, msg.body)
		}
		sim.inFlight = append(sim.inFlight, &message{to: msg.to, round: msg.round, ask: msg.ask, reply: &a, isReply: true})
	// The coordinator asks a member for its identity before it sends the share.
	case s.rackID == msg.task.request.RackID && s.committed != msg.task.request.Epoch && s.committed > epochOrZero(msg.task.request.LastCommittedEpoch):
		msg.task.ended = true
	default:
		err := s.prepare(msg.task.config, msg.key)
		msg.task.ended = msg.task.ended || sim.restored && err != nil && (err.Code == wire.EpochConflict || err.Code == wire.StaleEpoch)
		if err == nil {
			sim.recordPrepare(s.board, msg.task.config)
		} else if err.Code == wire.EpochConflict {
			sim.conflicts++
		}
		sim.inFlight = append(sim.inFlight, &message{to: msg.to, sender: msg.sender, task: msg.task, prepared: err == nil, isReply: true})
	}
}

// take removes and returns the i-th message in flight.
func (sim *simulation) take(i int) *message {
	msg := sim.inFlight[i]
	sim.inFlight = slices.Delete(sim.inFlight, i, i+1)
	return msg
}

// deliverAll delivers messages until none is in flight.
func (sim *simulation) deliverAll() {
	for len(sim.inFlight) > 0 {
		sim.deliver(sim.take(0))
	}
}

// coordinate runs a sled's coordinator task, if it has one: it creates the quorum configuration and
// sends prepares to the members that have not acked.
func (sim *simulation) coordinate(s *modelSled) {
	if s.silent || s.task == nil || s.task.ended {
		return
	}
	t := s.task
	if t.config == nil {
		if t.config = sim.deal(s); t.config == nil {
			return
		}
		if s.prepare(t.config, s.key) != nil {
			return
		}
		sim.recordPrepare(s.board, t.config)
		t.acked = []wire.Baseboard{s.board}
	}
	for _, b := range t.request.Members { // no more shares are sent once a member has committed
		if o := sim.sleds[b]; !o.silent && o.rackID == t.request.RackID && o.committed == t.request.Epoch {
			return
		}
	}
	for _, b := range subtract(t.request.Members, t.acked) {
		sim.inFlight = append(sim.inFlight, &message{to: b, sender: s, key: sim.sleds[b].key, task: t})
	}
}

func (sim *simulation) coordinateAll() {
	for _, b := range sim.boards() {
		sim.coordinate(sim.sleds[b])
	}
}

// deal creates a unique quorum configuration for a coordinator's epoch. It returns nil if too few
// sleds are available to recover the secret of the last committed epoch.
func (sim *simulation) deal(s *modelSled) *quorum.Configuration {
	m := s.task.request
	last := s.configs[epochOrZero(m.LastCommittedEpoch)]
	if m.LastCommittedEpoch != nil {
		if last == nil {
			s.task.ended = true
			return nil
		}
		n := 0
		for _, b := range last.Baseboards() {
			if o := sim.sleds[b]; n < last.Threshold && o.givesShare(sim, last, s) {
				n++
				s.task.ended = s.task.ended || o.committed > last.Epoch
			}
		}
		if n < last.Threshold || s.task.ended {
			return nil
		}
	}
	c := &quorum.Configuration{RackID: m.RackID, Epoch: m.Epoch, Coordinator: s.board, Threshold: m.Threshold}
	if m.LastCommittedEpoch != nil {
		c.EncryptedRackSecrets = &quorum.EncryptedRackSecrets{Salt: make(quorum.Hex, 32), Data: make(quorum.Hex, 16+8+quorum.SecretSize)}
	}
	nonce := sim.newID()
	for _, b := range m.Members {
		c.Members = append(c.Members, quorum.Member{Baseboard: b, ShareDigest: sha3.Sum256([]byte(nonce + b.String()))})
	}
	sim.recordDeal(c)
	sim.basedOn[c] = last
	return c
}

func (sim *simulation) boards() []wire.Baseboard {
	var all []wire.Baseboard
	for b := range sim.sleds {
		all = append(all, b)
	}
	slices.SortFunc(all, wire.Baseboard.Compare)
	return all
}

// step runs the coordinators and then one driver step without faults. It reports whether the record
// changed.
func (sim *simulation) step(driver int) bool {
	sim.t.Helper()
	sim.coordinateAll()
	sim.deliverAll()
	sim.sendRequests(driver, sim.rec)
	sim.deliverAll()
	return sim.write(driver)
}

// names returns the sleds' serial numbers, separated by commas.
func names(boards []wire.Baseboard) string {
	var list []string
	for _, b := range boards {
		list = append(list, b.SerialNumber)
	}
	return strings.Join(list, ",")
}
