//go:build faults

package acceptance

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"muster/functions/join"
	"muster/runtime/natstest"
	"muster/wire"
)

// ranRack is a rack of three sleds, and who has them join, corrects that, resets it, and asks for any of it again.
type ranRack struct {
	d     *disorder
	draw  *rand.Rand
	sleds []*ranSled
	asked []request

	last       answer    // of a judge's request
	generation uint64    // that it completed with
	joined     time.Time // the last time that all was in order
}

type ranSled struct {
	*actor
	serial, dir string
	lost        time.Time // when its store was last taken away
}

func startRanRack(d *disorder) *ranRack {
	r := &ranRack{d: d, draw: rand.New(rand.NewPCG(d.draw.Uint64(), 0))}
	for i := range 3 {
		s := &ranSled{serial: fmt.Sprintf("s%d", i+1), dir: d.t.TempDir()}
		s.actor = d.join("sled "+s.serial, func(a *actor) *program { return startSled(d.t, a.line.URL(), s.serial, s.dir).program })
		r.sleds = append(r.sleds, s)
	}
	return r
}

func (r *ranRack) serials() (all []string) {
	for _, s := range r.sleds {
		all = append(all, s.serial)
	}
	return all
}

// of is the sled that an actor is, nil for others.
func (r *ranRack) of(a *actor) *ranSled {
	for _, s := range r.sleds {
		if s.actor == a {
			return s
		}
	}
	return nil
}

// loses has the sled come back with nothing.
func (s *ranSled) loses(d *disorder) {
	s.kill()
	s.dir, s.lost = d.t.TempDir(), time.Now()
	s.heal()
	d.t.Logf("%s has lost its store", s.name)
}

func (r *ranRack) begin() { r.d.changes(250*time.Millisecond, r.round) }

func (r *ranRack) round(n int) {
	var q request
	switch i := r.draw.IntN(10); {
	case i < 2 && len(r.asked) > 0:
		q = r.asked[r.draw.IntN(len(r.asked))]
		r.d.repeated.Add(1)
	case i < 6:
		q = request{subject: "muster.join.start.r1", body: joinBody(fmt.Sprintf("172.20.15.%d", 22+r.draw.IntN(2)), r.serials()...)}
	case i < 9:
		q = request{subject: "muster.join.complete.r1"}
	default:
		q = request{subject: "muster.join.reset.r1", body: `{"confirm":"r1"}`}
	}
	if q.headers == nil {
		q.headers = []string{wire.HeaderRequestID, fmt.Sprintf("r1-%d", n), wire.HeaderTimeout, patience.String()}
		r.asked = append(r.asked, q)
	}
	a, err := try(r.d.nc, patience, q.subject, q.body, q.headers...)
	r.d.asked.Add(1)
	if err == nil && a.failure != nil && a.failure.Status/100 == 5 && !a.failure.Retryable {
		r.d.wrong("%s: %s", q.subject, a.raw)
	}
}

// judge has the rack join as an operator does who reads what it says, and looks whether its secret is there.
func (r *ranRack) judge() {
	d := r.d
	d.t.Helper()
	if r.lostStore() || r.isHalfReset() { // its share may be gone with it; who began a reset ends it
		r.anew()
	}
	r.complete()
	// The server may have gone back to a rack that its sleds were told to forget.
	if !d.failed() && d.lostSince(r.joined) && !r.isSound(5*time.Second) {
		r.anew()
		r.complete()
	}
	if d.failed() {
		return
	}
	if !r.isSound(startLimit) {
		r.ask("status", "")
		d.wrong("rack r1 is completed with generation %d, its status says %s, and its sleds are %+v", r.generation, r.last.raw, r.identities())
		for _, m := range d.messages(wire.BucketStream(wire.BucketRacks), wire.KeySubject(wire.BucketRacks, "r1")) {
			at, _ := m.Metadata()
			d.t.Logf("revision %d at %s by %s: %.300s", at.Sequence.Stream, at.Timestamp.Format("15:04:05.000"), m.Headers().Get("ce-requestid"), shown(m.Data()))
		}
		return
	}
	for _, s := range r.sleds {
		s.lost = time.Time{}
	}
	s := r.sleds[d.calms%len(r.sleds)]
	p := &sledProcess{program: s.program, args: []string{"--nats", d.server.url, "--part", "913-0000019", "--serial", s.serial, "--store", s.dir}}
	if code, text := p.unlock(d.t); code != 0 {
		d.wrong("the rack is completed, and its secret cannot be recovered: exit %d, %s", code, text)
	}
	var now join.Status
	if !r.ask("status", "") || json.Unmarshal(r.last.raw, &now) != nil || now.State != join.Completed || now.Generation != r.generation {
		d.wrong("rack r1 is completed with generation %d, and its status says %s", r.generation, r.last.raw)
	}
	r.joined = time.Now()
	d.joined++
}

// ask asks something of the rack, and tells whether it was granted. The last answer there was is kept.
func (r *ranRack) ask(op, body string) bool {
	a, err := try(r.d.nc, 5*time.Second, "muster.join."+op+".r1", body, wire.HeaderTimeout, "4s")
	if err == nil {
		r.last = a
	}
	return err == nil && a.failure == nil
}

// complete has the rack complete, and begins anew where that is what helps.
func (r *ranRack) complete() {
	d, tried := r.d, time.Now()
	d.t.Helper()
	natstest.Eventually(d.t, 2*wholeLimit, "rack r1 completes", func() bool {
		if d.failed() || r.ask("complete", "") {
			return true
		}
		if r.last.failure != nil && (!r.last.failure.Retryable || time.Since(tried) > 20*time.Second) {
			r.ask("status", "")
			d.t.Logf("rack r1 does not complete, and begins anew: %.300s", shown(r.last.raw))
			r.anew()
			tried = time.Now()
		}
		return false
	})
	var done wire.JoinCompleted
	if !d.failed() {
		r.last.into(d.t, &done)
	}
	r.generation = done.BootstoreGeneration
}

// anew resets the rack, and whatever sled belongs to one that nobody knows any more, as problems has it.
func (r *ranRack) anew() {
	d, began := r.d, time.Now()
	d.t.Helper()
	said := false
	natstest.Eventually(d.t, wholeLimit, "rack r1 is reset", func() bool {
		done := r.ask("reset", `{"confirm":"r1"}`) || r.last.failure != nil && r.last.failure.Code == wire.RackNotFound
		if !done && !said && time.Since(began) > wholeLimit/2 {
			d.t.Logf("rack r1 is not reset: %s", shown(r.last.raw))
			said = true
		}
		return done
	})
	for serial, id := range r.identities() {
		if id.RackID != nil {
			_, _ = try(d.nc, patience, wire.SledSubject(board(serial), wire.SledReset), fmt.Sprintf(`{"rack_id":%q}`, *id.RackID))
		}
	}
	natstest.Eventually(d.t, wholeLimit, "rack r1 starts", func() bool { return r.ask("start", joinBody("172.20.15.22", r.serials()...)) })
}

func (r *ranRack) identities() map[string]wire.Identity {
	all := map[string]wire.Identity{}
	for _, s := range r.sleds {
		waitIdentity(r.d.t, r.d.nc, s.serial, "answers", func(id wire.Identity) bool { all[s.serial] = id; return true })
	}
	return all
}

// isSound tells whether all sleds are soon what a completed rack has.
func (r *ranRack) isSound(within time.Duration) bool {
	for end := time.Now().Add(within); ; <-time.After(100 * time.Millisecond) {
		sound := true
		for _, id := range r.identities() {
			sound = sound && id.CommittedEpoch != nil && id.Started && id.NetworkGeneration == r.generation
		}
		if sound || time.Now().After(end) {
			return sound
		}
	}
}

func (r *ranRack) isHalfReset() bool {
	var s join.Status
	return r.ask("status", "") && json.Unmarshal(r.last.raw, &s) == nil && s.Message != ""
}

func (r *ranRack) lostStore() bool {
	return slices.ContainsFunc(r.sleds, func(s *ranSled) bool { return !s.lost.IsZero() })
}
