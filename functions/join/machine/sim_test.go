package machine

import (
	"crypto/sha3"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// world is one rack, its sleds, and what is under way between them and the drivers. Nothing in it moves by itself: a test
// moves it, one event at a time, in any order. It stands for the parts that are not pure: the endpoints.go, driver.go and
// reset.go of package join do on the bus what its methods of the same names do here.
type world struct {
	t    failer
	now  time.Time
	made int // ids

	rec     *Record                            // as stored; never changed in place
	since   time.Time                          // when
	older   []*Record                          // what it was before, for drivers that look at an old one
	configs map[uint64]*wire.RackNetworkConfig // stored, by generation
	sleds   map[wire.Baseboard]*modelSled
	mail    []*letter
	rounds  map[int]*round // of each driver

	ledger
}

// failer is *testing.T or *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// letter is one message under way: a driver's request, a coordinator's prepare, or the answer to either.
type letter struct {
	to       wire.Baseboard
	of       *round        // whose request it is; nil for a prepare
	ask      int           // of the round's
	body     any           // as sent
	sender   *modelSled    // of a prepare
	key      int           // that the share of a prepare is sealed to
	task     *coordination // the sender's
	reply    *Answer       // it is on its way back
	prepared bool          // a prepare was acked; on its way back
	back     bool
}

// round is one step of a driver, from its look at the record until it writes.
type round struct {
	base    *Record
	asks    []Ask
	answers map[int]Answer
	losses  int // before it
}

func newWorld(t failer, sleds ...wire.Baseboard) *world {
	w := &world{
		t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), rec: &Record{},
		configs: map[uint64]*wire.RackNetworkConfig{}, sleds: map[wire.Baseboard]*modelSled{}, rounds: map[int]*round{},
		ledger: newLedger(),
	}
	for _, b := range sleds {
		w.sleds[b] = newModelSled(b)
	}
	return w
}

func (w *world) newID() string {
	w.made++
	return fmt.Sprint(w.made)
}

// update is the store's: change works on a copy of the stored record, which is written if it says that it changed it.
func (w *world) update(change func(*Record) (bool, error)) (changed bool, err error) {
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
		w.written(w.rec, doc, after)
		w.older = append(w.older, w.rec)
		w.rec, w.since = doc, w.now
	}
	return changed, err
}

// remove is what a reset does in the end.
func (w *world) remove() {
	w.rec, w.older = &Record{}, nil
	clear(w.configs)
	clear(w.subnets)
}

// look is the first half of a driver's step: it sees the record, perhaps an old one, and asks.
func (w *world) look(driver int, base *Record) {
	w.t.Helper()
	age := time.Duration(0)
	if base == w.rec {
		age = w.age()
	}
	r := &round{base: base, asks: Plan(base, age), answers: map[int]Answer{}, losses: w.losses}
	w.rounds[driver] = r
	for i, a := range r.asks {
		body := a.Body
		if t, ok := body.(OnTrial); ok {
			var err *wire.Error
			t.Back.Config = w.configs[t.Back.Generation]
			if body, err = t.For(w.clocked(a.To), w.now); err != nil {
				r.answers[i] = Answer{From: a.To, Op: a.Op, Err: err}
				continue
			}
		}
		if n, ok := body.(wire.SledNetworkConfig); ok {
			if n.Config = w.configs[n.Generation]; n.Config == nil {
				w.t.Fatalf("the config of generation %d is to be sent and was never stored", n.Generation)
			}
			body = n
		}
		w.sent(base, a)
		w.mail = append(w.mail, &letter{to: a.To, of: r, ask: i, body: body})
	}
}

// write is the second half: what was answered so far goes into the record, the rest counts as silent.
func (w *world) write(driver int) bool {
	w.t.Helper()
	r := w.rounds[driver]
	delete(w.rounds, driver)
	if len(r.asks) == 0 {
		return false
	}
	answers := make([]Answer, len(r.asks))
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
		return Absorb(r.base, doc, answers, w.now, ids, age), nil
	})
	if err != nil {
		w.t.Fatalf("absorb: %v", err)
	}
	if changed {
		w.wholeAgain(r)
	}
	w.now = w.now.Add(time.Millisecond)
	return changed
}

// age is how long the record is what it is, where that is all that counts; elsewhere as long as it takes.
func (w *world) age() time.Duration {
	if w.rec.State == Reconfiguring || w.rec.State == Preparing {
		return w.now.Sub(w.since)
	}
	return restateAfter
}

// deliver hands a letter over; the answer is a letter of its own. A silent sled gets nothing.
func (w *world) deliver(l *letter) {
	s := w.sleds[l.to]
	switch {
	case l.back && l.of != nil:
		l.of.answers[l.ask] = *l.reply
	case l.back:
		if l.sender.task == l.task && l.prepared && !slices.Contains(l.task.acked, l.to) {
			l.task.acked = append(l.task.acked, l.to)
			if len(l.task.acked) == len(l.task.asked.Members) {
				w.whole[epochOf{l.task.asked.RackID, l.task.asked.Epoch}] = true
			}
		}
	case s.silent:
	case l.of != nil:
		a := s.answer(w, l.of.asks[l.ask].Op, l.body)
		if a.Err == nil {
			w.took(s, l.body)
		}
		w.mail = append(w.mail, &letter{to: l.to, of: l.of, ask: l.ask, reply: &a, back: true})
	default:
		err := s.prepare(l.task.config, l.key)
		if err == nil {
			w.prepared(s.board, l.task.config)
		} else if err.Code == wire.EpochConflict {
			w.conflicts++
		}
		w.mail = append(w.mail, &letter{to: l.to, sender: l.sender, task: l.task, prepared: err == nil, back: true})
	}
}

// take takes the i-th letter out.
func (w *world) take(i int) *letter {
	l := w.mail[i]
	w.mail = slices.Delete(w.mail, i, i+1)
	return l
}

// deliverAll delivers until nothing is under way.
func (w *world) deliverAll() {
	for len(w.mail) > 0 {
		w.deliver(w.take(0))
	}
}

// coordinate lets a sled do its work as a coordinator: make the configuration, and prepare those who have not acked.
func (w *world) coordinate(s *modelSled) {
	if s.silent || s.task == nil {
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
		w.prepared(s.board, t.config)
		t.acked = []wire.Baseboard{s.board}
	}
	for _, b := range t.asked.Members { // with a commit the keys are settled: nobody gets a share of the epoch any more
		if o := w.sleds[b]; !o.silent && o.rackID == t.asked.RackID && o.committed == t.asked.Epoch {
			return
		}
	}
	for _, b := range missing(t.asked.Members, t.acked) {
		w.mail = append(w.mail, &letter{to: b, sender: s, key: w.sleds[b].key, task: t})
	}
}

func (w *world) coordinateAll() {
	for _, b := range w.boards() {
		w.coordinate(w.sleds[b])
	}
}

// deal makes the configuration of a coordinator's epoch, another one each time; nil while it cannot recover the secret of
// the last committed epoch.
func (w *world) deal(s *modelSled) *quorum.Configuration {
	m := s.task.asked
	if m.LastCommittedEpoch != nil {
		last := s.configs[*m.LastCommittedEpoch]
		n := 0
		for _, b := range last.Baseboards() {
			if o := w.sleds[b]; !o.silent && o.rackID == m.RackID && o.committed >= *m.LastCommittedEpoch {
				n++
			}
		}
		if n < last.Threshold {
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
	w.dealt(c)
	return c
}

func (w *world) boards() []wire.Baseboard {
	var all []wire.Baseboard
	for b := range w.sleds {
		all = append(all, b)
	}
	slices.SortFunc(all, wire.Baseboard.Compare)
	return all
}

// step is one undisturbed step of a driver, with the coordinator's work before and after. It tells whether the record was
// written.
func (w *world) step(driver int) bool {
	w.t.Helper()
	w.coordinateAll()
	w.deliverAll()
	w.look(driver, w.rec)
	w.deliverAll()
	return w.write(driver)
}

// names are baseboards' serial numbers.
func names(boards []wire.Baseboard) string {
	var list []string
	for _, b := range boards {
		list = append(list, b.SerialNumber)
	}
	return strings.Join(list, ",")
}
