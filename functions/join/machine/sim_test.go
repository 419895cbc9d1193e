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

// simulation models one rack: its stored record, its sleds (servers), and the messages in flight
// between the sleds and the drivers (the replicas that advance the record). It replaces the I/O of
// package join. Nothing happens spontaneously: a test triggers one event at a time, in any order.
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

// message is a message in flight: a driver's request, a coordinator's prepare (which delivers a key
// share), or the reply to either.
type message struct {
	to       wire.Baseboard
	round    *round        // the driver round that sent the request; nil for a prepare
	ask      int           // index in round.asks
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
	base    *Record
	asks    []SledRequest
	answers map[int]SledReply // by index in asks
	losses  int               // history.losses when the round began
}

func newSimulation(t failer, sleds ...wire.Baseboard) *simulation {
	w := &simulation{
		t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), rec: &Record{},
		configs: map[uint64]*wire.RackNetworkConfig{}, sleds: map[wire.Baseboard]*modelSled{}, rounds: map[int]*round{},
		history: newHistory(),
	}
	for _, b := range sleds {
		w.sleds[b] = newModelSled(b)
	}
	return w
}

func (w *simulation) newID() string {
	w.lastID++
	return fmt.Sprint(w.lastID)
}

// update mimics store.Update: change gets a copy of the record, which is stored if change reports a
// modification. update fails the test if that report is wrong or an invariant is violated.
func (w *simulation) update(change func(*Record) (bool, error)) (changed bool, err error) {
	w.t.Helper()
	doc := w.rec.Clone()
	before := string(encodeRecord(doc))
	changed, err = change(doc)
	after := string(encodeRecord(doc))
	switch {
	case err != nil && changed:
		w.t.Fatalf("a change failed and says that it changed the record: %v", err)
	case !changed && before != after:
		w.t.Fatalf("a change that says it changed nothing did\nbefore %s\nafter  %s", before, after)
	case changed && before == after:
		w.t.Fatalf("a change that changed nothing is written\n%s", after)
	case changed:
		w.checkWrite(w.rec, doc, after)
		w.older = append(w.older, w.rec)
		w.rec, w.since = doc, w.now
		w.backups = append(w.backups, backup{doc, maps.Clone(w.configs)})
	}
	return changed, err
}

// remove deletes the rack, as the last step of a reset does.
func (w *simulation) remove() {
	w.rec, w.older, w.rescued = &Record{}, nil, false
	clear(w.configs)
	clear(w.subnets)
}

// sendRequests is the first half of a driver's step: it plans on base, which may be stale, and
// sends the requests.
func (w *simulation) sendRequests(driver int, base *Record) {
	w.t.Helper()
	age := time.Duration(0)
	if base == w.rec {
		age = w.age()
	}
	r := &round{base: base, asks: Plan(base, age), answers: map[int]SledReply{}, losses: w.losses}
	if (base.State == Requested || base.State == Starting) && base.Behind(w.ask(base, nil, wire.SledIdentity)) != nil && w.restored {
		r.asks = nil
	}
	w.rounds[driver] = r
	for i, a := range r.asks {
		body := a.Body
		if t, ok := body.(OnTrial); ok {
			var err *wire.Error
			t.Back.Config = w.configs[t.Back.Generation]
			if body, err = t.For(w.identityWithClock(a.To), w.now); err != nil {
				r.answers[i] = SledReply{From: a.To, Op: a.Op, Err: err}
				continue
			}
		}
		if n, ok := body.(wire.SledNetworkConfig); ok {
			if n.Config = w.configs[n.Generation]; n.Config == nil {
				w.t.Fatalf("the config of generation %d is to be sent and was never stored", n.Generation)
			}
			body = n
		}
		w.checkSent(base, a)
		w.inFlight = append(w.inFlight, &message{to: a.To, round: r, ask: i, body: body})
	}
}

// write is the second half of a driver's step: it applies the replies received so far, and treats
// the others as missing. It reports whether the record changed.
func (w *simulation) write(driver int) bool {
	w.t.Helper()
	r := w.rounds[driver]
	delete(w.rounds, driver)
	if len(r.asks) == 0 {
		return false
	}
	answers := make([]SledReply, len(r.asks))
	for i, a := range r.asks {
		got, ok := r.answers[i]
		if !ok {
			got = Silent(a)
		}
		answers[i] = got
	}
	var ids []string
	if r.base.State == Committing {
		for range r.base.Peers {
			ids = append(ids, w.newID())
		}
	}
	changed, err := w.update(func(doc *Record) (bool, error) {
		if !doc.Exists() {
			return false, nil
		}
		age := w.age()
		if r.base != w.rec {
			age = 0
		}
		return ApplyReplies(r.base, doc, answers, w.now, ids, age), nil
	})
	if err != nil {
		w.t.Fatalf("absorb: %v", err)
	}
	if changed {
		w.checkNoLostSled(r)
	}
	w.now = w.now.Add(time.Millisecond)
	return changed
}

// age returns the age to pass to Plan and Absorb: the real age of the record while a coordinator is
// at work, and otherwise a value long enough for problems to be stored.
func (w *simulation) age() time.Duration {
	if w.rec.State == Reconfiguring || w.rec.State == Preparing {
		return w.now.Sub(w.since)
	}
	return problemTextDelay
}

// deliver delivers a message and puts its reply in flight. A silent sled drops requests.
func (w *simulation) deliver(l *message) {
	s := w.sleds[l.to]
	switch {
	case l.isReply && l.round != nil:
		l.round.answers[l.ask] = *l.reply
	case l.isReply:
		if l.sender.task == l.task && l.prepared && !slices.Contains(l.task.acked, l.to) {
			l.task.acked = append(l.task.acked, l.to)
			if len(l.task.acked) == len(l.task.request.Members) {
				w.fullyAcked[epochOf{l.task.request.RackID, l.task.request.Epoch}] = true
			}
		}
	case s.silent:
	case l.round != nil:
		a := s.answer(w, l.round.asks[l.ask].Op, l.body)
		if a.Err == nil {
			w.recordSuccess(s, l.body)
		}
		w.inFlight = append(w.inFlight, &message{to: l.to, round: l.round, ask: l.ask, reply: &a, isReply: true})
	// The coordinator asks a member for its identity before it sends the share.
	case s.rackID == l.task.request.RackID && s.committed != l.task.request.Epoch && s.committed > epochOrZero(l.task.request.LastCommittedEpoch):
		l.task.ended = true
	default:
		err := s.prepare(l.task.config, l.key)
		l.task.ended = l.task.ended || w.restored && err != nil && (err.Code == wire.EpochConflict || err.Code == wire.StaleEpoch)
		if err == nil {
			w.recordPrepare(s.board, l.task.config)
		} else if err.Code == wire.EpochConflict {
			w.conflicts++
		}
		w.inFlight = append(w.inFlight, &message{to: l.to, sender: l.sender, task: l.task, prepared: err == nil, isReply: true})
	}
}

// take removes and returns the i-th message in flight.
func (w *simulation) take(i int) *message {
	l := w.inFlight[i]
	w.inFlight = slices.Delete(w.inFlight, i, i+1)
	return l
}

// deliverAll delivers messages until none is in flight.
func (w *simulation) deliverAll() {
	for len(w.inFlight) > 0 {
		w.deliver(w.take(0))
	}
}

// coordinate runs a sled's coordinator task, if it has one: it creates the quorum configuration and
// sends prepares to the members that have not acked.
func (w *simulation) coordinate(s *modelSled) {
	if s.silent || s.task == nil || s.task.ended {
		return
	}
	t := s.task
	if t.config == nil {
		if t.config = w.deal(s); t.config == nil {
			return
		}
		if s.prepare(t.config, s.key) != nil {
			return
		}
		w.recordPrepare(s.board, t.config)
		t.acked = []wire.Baseboard{s.board}
	}
	for _, b := range t.request.Members { // no more shares are sent once a member has committed
		if o := w.sleds[b]; !o.silent && o.rackID == t.request.RackID && o.committed == t.request.Epoch {
			return
		}
	}
	for _, b := range subtract(t.request.Members, t.acked) {
		w.inFlight = append(w.inFlight, &message{to: b, sender: s, key: w.sleds[b].key, task: t})
	}
}

func (w *simulation) coordinateAll() {
	for _, b := range w.boards() {
		w.coordinate(w.sleds[b])
	}
}

// deal creates a unique quorum configuration for a coordinator's epoch. It returns nil if too few
// sleds are available to recover the secret of the last committed epoch.
func (w *simulation) deal(s *modelSled) *quorum.Configuration {
	m := s.task.request
	last := s.configs[epochOrZero(m.LastCommittedEpoch)]
	if m.LastCommittedEpoch != nil {
		if last == nil {
			s.task.ended = true
			return nil
		}
		n := 0
		for _, b := range last.Baseboards() {
			if o := w.sleds[b]; n < last.Threshold && o.givesShare(w, last, s) {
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
	nonce := w.newID()
	for _, b := range m.Members {
		c.Members = append(c.Members, quorum.Member{Baseboard: b, ShareDigest: sha3.Sum256([]byte(nonce + b.String()))})
	}
	w.recordDeal(c)
	w.basedOn[c] = last
	return c
}

func (w *simulation) boards() []wire.Baseboard {
	var all []wire.Baseboard
	for b := range w.sleds {
		all = append(all, b)
	}
	slices.SortFunc(all, wire.Baseboard.Compare)
	return all
}

// step runs the coordinators and then one driver step without faults. It reports whether the record
// changed.
func (w *simulation) step(driver int) bool {
	w.t.Helper()
	w.coordinateAll()
	w.deliverAll()
	w.sendRequests(driver, w.rec)
	w.deliverAll()
	return w.write(driver)
}

// names returns the sleds' serial numbers, separated by commas.
func names(boards []wire.Baseboard) string {
	var list []string
	for _, b := range boards {
		list = append(list, b.SerialNumber)
	}
	return strings.Join(list, ",")
}
