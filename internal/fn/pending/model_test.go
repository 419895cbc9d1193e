package pending

import (
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/custom"
	"muster/internal/lanes"
	"muster/internal/reserve"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/runtime/store"
	"muster/wire"
)

// This file runs the scheduler's pure parts together, against a simulated bucket: the lease, the index, the
// lanes and the admission of changes. Two replicas write, crash and freeze, and disagree on which is preferred.

const (
	tick       = 100 * time.Millisecond
	valueSize  = 1024
	markerSize = 100
	fanOut     = 3
)

var (
	liveOrigin = Route{wire.WaitingFetches, "live"}
	deadOrigin = Route{wire.WaitingFetches, "dead"}
	routes     = []Route{OwnSends, liveOrigin, deadOrigin}
)

// job is a send or a fetch. Its pending key holds its index in model.jobs.
type job struct {
	route         Route
	from, to      string
	isOrdered     bool
	depth, levels int // above and below it in a tree of sends
	failures      int // before it succeeds
	earlier       *job
	isDone        bool
}

type model struct {
	t      *rapid.T
	random *rand.Rand
	now    time.Time
	quota  int64
	write  time.Duration

	bucket   map[string]wire.Revision
	log      []string // the key of each revision
	used     reserve.Amount
	lease    custom.Lease
	leasedAt time.Time

	replicas   [2]*replica
	jobs       []*job
	lastOfPair map[[2]string]*job
	unfinished int // jobs that are not for the dead origin
	hasFault   bool
}

type replica struct {
	Candidate
	keys        Namer
	isPreferred bool
	frozenUntil time.Time
	term        *term
	turns       []turn // they outlive their term
}

type term struct {
	index     *Index
	own       OwnWrites
	after     uint64
	renewedAt time.Time
	queues    map[Route]*lanes.Queue[queued]
}

type queued struct {
	*Item
	*job
}

type turn struct {
	*lanes.Turn[queued]
	term *term
	ends time.Time
}

func (m *model) newID() string { return strconv.FormatUint(m.random.Uint64(), 36) }

func amountOf(r wire.Revision) reserve.Amount {
	switch {
	case r.Revision == 0:
		return reserve.Amount{}
	case r.Marker:
		return reserve.Amount{Bytes: markerSize}
	}
	return reserve.Amount{Bytes: valueSize, Load: valueSize}
}

// store writes entries. One in ten acknowledgements is lost.
func (m *model) store(r *replica, entries []store.Entry) {
	for _, e := range entries {
		m.log = append(m.log, e.Key)
		next := wire.Revision{Key: e.Key, Revision: uint64(len(m.log)), Value: e.Value, Marker: e.Value == nil}
		m.used = m.used.Minus(amountOf(m.bucket[e.Key])).Plus(amountOf(next))
		m.bucket[e.Key] = next
	}
	if m.used.Bytes > m.quota {
		m.t.Fatalf("the bucket holds %d bytes", m.used.Bytes)
	}
	if r.term != nil && m.random.IntN(10) > 0 {
		r.term.own.Add(entries, uint64(len(m.log)), m.now)
	}
}

func (m *model) accept(r *replica, j *job) store.Entry {
	if j.route == OwnSends {
		pair := [2]string{j.from, j.to}
		j.earlier, m.lastOfPair[pair] = m.lastOfPair[pair], j
	}
	if j.route != deadOrigin {
		m.unfinished++
	}

	m.jobs = append(m.jobs, j)
	return store.Entry{Key: r.keys.Next(j.route, m.newID), Value: binary.BigEndian.AppendUint32(nil, uint32(len(m.jobs)-1))}
}

func (m *model) fits(d reserve.Demand) bool {
	return d.FitsBytes(m.used, m.quota) && d.FitsLoad(m.used, m.quota)
}

func (j *job) demand() reserve.Demand {
	d := reserve.Demand{Amount: reserve.Amount{Bytes: markerSize}, Depth: j.depth}
	if j.levels > 0 {
		d.Amount = d.Plus(reserve.Amount{Bytes: fanOut * valueSize, Load: (fanOut - 1) * valueSize})
	}
	return d
}

// request queues work from outside, unless the bucket refuses it.
func (m *model) request(r *replica, withFaults bool) {
	if !m.fits(reserve.Demand{Amount: reserve.Amount{Bytes: valueSize, Load: valueSize}}) {
		return
	}

	j := &job{route: OwnSends, from: strconv.Itoa(m.random.IntN(2)), to: strconv.Itoa(m.random.IntN(3)), depth: 1}
	switch n := m.random.IntN(20); {
	case n == 0:
		j.route, j.to = deadOrigin, ""
	case n < 4:
		j.route, j.to = liveOrigin, ""
	case n < 8:
		j.levels = 2
	case n < 14:
		j.isOrdered = true
	}
	if withFaults && m.random.IntN(10) == 0 {
		j.failures = 1
	}
	m.store(r, []store.Entry{m.accept(r, j)})
}

// keepLease takes, renews or releases the lease.
func (m *model) keepLease(r *replica) {
	switch {
	case r.term == nil && r.ShouldTake(m.lease, m.leasedAt, r.isPreferred, m.now):
		r.term = &term{index: NewIndex(), own: OwnWrites{Prefix: custom.PendingPrefix}, queues: map[Route]*lanes.Queue[queued]{
			OwnSends:   lanes.NewQueue[queued](lanes.Records),
			liveOrigin: lanes.NewQueue[queued](lanes.Limits{Turns: 16, Batch: 1}),
			deadOrigin: lanes.NewQueue[queued](lanes.Limits{Turns: 16, Batch: 1}),
		}}
	case r.term == nil || m.now.Sub(r.term.renewedAt) < RenewEvery:
		return
	case m.lease.Holder != r.ID:
		r.term = nil
		return
	case !r.ShouldKeep(r.isPreferred, m.now):
		r.term, m.lease.Holder = nil, ""
		return
	}
	m.lease.Holder, m.leasedAt, r.term.renewedAt = r.ID, m.now, m.now
}

// follow reads some of the revisions that the term has not seen, and purges markers.
func (m *model) follow(t *term) {
	revisions, through, _ := t.own.Take(t.after)
	for reads := m.random.IntN(100); reads > 0 && through < uint64(len(m.log)); through++ {
		if r := m.bucket[m.log[through]]; r.Revision == through+1 {
			revisions = append(revisions, r)
			reads--
		}
	}
	t.after = through

	for _, r := range revisions {
		if r.Marker {
			t.index.AddMarker(r)
			continue
		}
		j := m.jobs[binary.BigEndian.Uint32(r.Value)]
		item := &lanes.Item[queued]{Value: queued{t.index.Add(r, j.route, m.now), j}, Sender: j.from, Ordered: j.isOrdered}
		t.queues[j.route].Add(j.to, item, time.Time{})
	}

	purges, _ := t.index.Purges()
	for _, p := range purges {
		prefix, _, _ := strings.Cut(p.Filter, "*")
		maps.DeleteFunc(m.bucket, func(key string, r wire.Revision) bool {
			isPurged := strings.HasPrefix(key, prefix) && r.Revision <= p.Through
			if isPurged && !r.Marker {
				m.t.Fatalf("%+v removes the unfinished key %s", p, key)
			}
			if isPurged {
				m.used.Bytes -= markerSize
			}
			return isPurged
		})
		t.index.Purged(p)
	}
}

func (m *model) beginTurns(r *replica) {
	t := r.term
	if m.now.Sub(t.renewedAt) >= TrustFor {
		return
	}
	if m.lease.Holder != r.ID {
		m.t.Fatalf("%s trusts the lease of %q", r.ID, m.lease.Holder)
	}

	t.queues[OwnSends].Expedite(func(q queued) bool { return q.levels > 0 && m.fits(q.demand()) })
	for _, route := range routes {
		took := m.write
		if route == deadOrigin {
			took = 30 * time.Second
		}
		for next := t.queues[route].Next(m.now); next != nil; next = t.queues[route].Next(m.now) {
			r.turns = append(r.turns, turn{next, t, m.now.Add(took)})
		}
	}
}

func (m *model) endTurn(r *replica, t turn) (result lanes.Result) {
	for _, item := range t.Items {
		switch q := item.Value; {
		case m.bucket[q.Key].Revision != q.Revision:
			t.term.index.Forget(q.Item)
		case q.route == deadOrigin:
			return lanes.Result{Failed: true}
		case q.failures > 0 || !m.fits(q.demand()):
			q.failures, m.hasFault, result.Failed = 0, true, true
			return result
		default:
			m.apply(r, q)
		}
		result.Finished++
	}
	return result
}

func (m *model) apply(r *replica, q queued) {
	if q.isDone {
		m.t.Fatalf("%s is applied twice", q.Key)
	}
	for earlier := q.earlier; earlier != nil && (q.isOrdered || !m.hasFault); earlier = earlier.earlier {
		if !earlier.isDone {
			m.t.Fatalf("%+v overtakes %+v", q.job, earlier)
		}
	}
	q.isDone = true
	m.unfinished--

	entries := []store.Entry{{Key: q.Key}}
	for i := 0; i < fanOut && q.levels > 0; i++ {
		entries = append(entries, m.accept(r, &job{route: OwnSends, from: q.to, to: q.to + strconv.Itoa(i), depth: q.depth + 1, levels: q.levels - 1}))
	}
	m.store(r, entries)
}

func (m *model) step() {
	m.now = m.now.Add(tick)
	for _, r := range m.replicas {
		if m.now.Before(r.frozenUntil) {
			continue
		}

		r.turns = slices.DeleteFunc(r.turns, func(t turn) bool {
			hasEnded := !t.ends.After(m.now)
			if hasEnded {
				t.term.queues[t.Items[0].Value.route].Done(t.Turn, m.endTurn(r, t), m.now)
			}
			return hasEnded
		})
		if r.term != nil { // before the renewal, as after a freeze
			m.follow(r.term)
			m.beginTurns(r)
		}
		m.keepLease(r)
	}
}

func (m *model) injectFault() {
	switch i := m.random.IntN(2); m.random.IntN(100) {
	case 0:
		m.replicas[i] = &replica{Candidate: Candidate{ID: m.newID()}}
	case 1:
		m.replicas[i].frozenUntil = m.now.Add(time.Duration(m.random.IntN(100)) * tick)
	case 2, 3, 4:
		m.replicas[i].isPreferred = !m.replicas[i].isPreferred
	}
}

func TestAcceptedWorkFinishesOnceAndInOrderAndFreesItsSpace(t *testing.T) {
	tier.Slow(t)
	property.Check(t, func(t *rapid.T) {
		m := &model{
			t: t, random: rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)), now: time.Unix(1e9, 0),
			quota:  rapid.SampledFrom([]int64{256 << 10, 64 << 20}).Draw(t, "quota"),
			write:  rapid.SampledFrom([]time.Duration{tick, 5 * tick}).Draw(t, "write"),
			bucket: map[string]wire.Revision{}, lastOfPair: map[[2]string]*job{},
			replicas: [2]*replica{{Candidate: Candidate{ID: "a"}, isPreferred: true}, {Candidate: Candidate{ID: "b"}}},
		}
		withFaults := rapid.Bool().Draw(t, "faults")

		for range 200 {
			requests := m.random.IntN(2)
			if m.random.IntN(100) == 0 {
				requests = 150
			}
			for range requests {
				m.request(m.replicas[m.random.IntN(2)], withFaults)
			}
			if withFaults {
				m.injectFault()
			}
			m.step()
		}

		for end := m.now.Add(2 * time.Minute); m.unfinished > 0; m.step() {
			if m.now.After(end) {
				t.Fatalf("%d of %d jobs are unfinished; the bucket holds %+v", m.unfinished, len(m.jobs), m.used)
			}
		}
		for range 200 {
			m.step()
		}
		if m.used.Bytes != m.used.Load {
			t.Fatalf("markers take %d bytes", m.used.Bytes-m.used.Load)
		}
	})
}
