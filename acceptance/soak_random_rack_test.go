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

// rackWorkload is a workload of TestRandomFaults. It sends random start, complete and reset
// requests for rack r1, which has three sleds, and retries earlier requests at random.
type rackWorkload struct {
	test   *randomFaultTest
	random *rand.Rand
	sleds  []*rackSled
	sent   []request // candidates for retries

	lastReply    parsedReply // latest reply that the request method received
	generation   uint64      // generation of the last completed join
	lastVerified time.Time   // when verify last finished
}

// rackSled is one `muster sled` process of the rack.
type rackSled struct {
	*actor
	serial, dir string
	storeLost   time.Time // when its store was wiped; zero if not since the last verify
}

func newRackWorkload(d *randomFaultTest) *rackWorkload {
	r := &rackWorkload{test: d, random: rand.New(rand.NewPCG(d.random.Uint64(), 0))}
	for i := range 3 {
		s := &rackSled{serial: fmt.Sprintf("s%d", i+1), dir: d.t.TempDir()}
		s.actor = d.addActor("sled "+s.serial, func(a *actor) *program { return startSled(d.t, a.proxy.URL(), s.serial, s.dir).program })
		r.sleds = append(r.sleds, s)
	}
	return r
}

func (r *rackWorkload) serials() (all []string) {
	for _, s := range r.sleds {
		all = append(all, s.serial)
	}
	return all
}

// sledFor returns the sled that a is the actor of, or nil if a is not a sled.
func (r *rackWorkload) sledFor(a *actor) *rackSled {
	for _, s := range r.sleds {
		if s.actor == a {
			return s
		}
	}
	return nil
}

// loseStore kills the sled and restarts it with an empty store.
func (s *rackSled) loseStore(d *randomFaultTest) {
	s.kill()
	s.dir, s.storeLost = d.t.TempDir(), time.Now()
	s.heal()
	d.t.Logf("%s has lost its store", s.name)
}

func (r *rackWorkload) start() { r.test.writeLoop(250*time.Millisecond, r.round) }

// round sends one random request. Any outcome is acceptable except a non-retryable server error.
func (r *rackWorkload) round(n int) {
	var q request
	switch i := r.random.IntN(10); {
	case i < 2 && len(r.sent) > 0:
		q = r.sent[r.random.IntN(len(r.sent))]
		r.test.repeated.Add(1)
	case i < 6:
		q = request{subject: "muster.join.start.r1", body: joinBody(fmt.Sprintf("172.20.15.%d", 22+r.random.IntN(2)), r.serials()...)}
	case i < 9:
		q = request{subject: "muster.join.complete.r1"}
	default:
		q = request{subject: "muster.join.reset.r1", body: `{"confirm":"r1"}`}
	}
	if q.headers == nil {
		q.headers = []string{wire.HeaderRequestID, fmt.Sprintf("r1-%d", n), wire.HeaderTimeout, callerTimeout.String()}
		r.sent = append(r.sent, q)
	}
	a, err := tryRequest(r.test.nc, callerTimeout, q.subject, q.body, q.headers...)
	r.test.requests.Add(1)
	if err == nil && a.failure != nil && a.failure.Status/100 == 5 && !a.failure.Retryable {
		r.test.reportViolation("%s: %s", q.subject, a.raw)
	}
}

// verify completes the join, resetting the rack where an operator would have to. It then checks
// that all sleds have committed and that the rack's secret can be recovered from their key shares.
func (r *rackWorkload) verify() {
	d := r.test
	d.t.Helper()
	// A wiped sled has lost its key share, and an interrupted reset must be finished by its caller.
	if r.lostStore() || r.isHalfReset() {
		r.resetAndStart()
	}
	r.complete()
	// After losing writes, the server may hold a rack record whose sleds have since been reset.
	if !d.failed() && d.lostSince(r.lastVerified) && !r.waitSledsCommitted(5*time.Second) {
		r.resetAndStart()
		r.complete()
	}
	if d.failed() {
		return
	}
	if !r.waitSledsCommitted(startLimit) {
		r.request("status", "")
		d.reportViolation("rack r1 completed with generation %d, but its status is %s and its sleds are %+v", r.generation, r.lastReply.raw, r.identities())
		for _, m := range d.messages(wire.BucketStream(wire.BucketRacks), wire.KeySubject(wire.BucketRacks, "r1")) {
			meta, _ := m.Metadata()
			d.t.Logf("revision %d at %s by %s: %.300s", meta.Sequence.Stream, meta.Timestamp.Format("15:04:05.000"), m.Headers().Get("ce-requestid"), oneLine(m.Data()))
		}
		return
	}
	for _, s := range r.sleds {
		s.storeLost = time.Time{}
	}
	s := r.sleds[d.rounds%len(r.sleds)]
	p := &sledProcess{program: s.program, args: []string{"--nats", d.server.url, "--part", "913-0000019", "--serial", s.serial, "--store", s.dir}}
	if code, text := p.unlock(d.t); code != 0 {
		d.reportViolation("the rack completed, but its secret cannot be recovered: exit %d, %s", code, text)
	}
	var status join.Status
	if !r.request("status", "") || json.Unmarshal(r.lastReply.raw, &status) != nil || status.State != join.Completed || status.Generation != r.generation {
		d.reportViolation("rack r1 completed with generation %d, but its status is %s", r.generation, r.lastReply.raw)
	}
	r.lastVerified = time.Now()
	d.joined++
}

// request sends a join op for the rack and reports whether it succeeded. It stores the reply, if
// there is one, in r.lastReply.
func (r *rackWorkload) request(op, body string) bool {
	a, err := tryRequest(r.test.nc, 5*time.Second, "muster.join."+op+".r1", body, wire.HeaderTimeout, "4s")
	if err == nil {
		r.lastReply = a
	}
	return err == nil && a.failure == nil
}

// complete requests completion until it succeeds. It restarts the join after a non-retryable error,
// or after 20 s of retryable ones.
func (r *rackWorkload) complete() {
	d, lastAttempt := r.test, time.Now()
	d.t.Helper()
	natstest.Eventually(d.t, 2*recoveryLimit, "rack r1 completes", func() bool {
		if d.failed() || r.request("complete", "") {
			return true
		}
		if r.lastReply.failure != nil && (!r.lastReply.failure.Retryable || time.Since(lastAttempt) > 20*time.Second) {
			r.request("status", "")
			d.t.Logf("rack r1 does not complete; restarting the join: %.300s", oneLine(r.lastReply.raw))
			r.resetAndStart()
			lastAttempt = time.Now()
		}
		return false
	})
	var done wire.JoinCompleted
	if !d.failed() {
		r.lastReply.mustDecode(d.t, &done)
	}
	r.generation = done.BootstoreGeneration
}

// resetAndStart resets the rack and starts a new join. In between, it directly resets any sled that
// still belongs to a rack, as the problems in join.status advise when the rack's record is gone.
func (r *rackWorkload) resetAndStart() {
	d, began := r.test, time.Now()
	d.t.Helper()
	logged := false
	natstest.Eventually(d.t, recoveryLimit, "rack r1 is reset", func() bool {
		done := r.request("reset", `{"confirm":"r1"}`) || r.lastReply.failure != nil && r.lastReply.failure.Code == wire.RackNotFound
		if !done && !logged && time.Since(began) > recoveryLimit/2 {
			d.t.Logf("rack r1 is not reset: %s", oneLine(r.lastReply.raw))
			logged = true
		}
		return done
	})
	for serial, id := range r.identities() {
		if id.RackID != nil {
			_, _ = tryRequest(d.nc, callerTimeout, wire.SledSubject(baseboard(serial), wire.SledReset), fmt.Sprintf(`{"rack_id":%q}`, *id.RackID))
		}
	}
	natstest.Eventually(d.t, recoveryLimit, "rack r1 starts", func() bool { return r.request("start", joinBody("172.20.15.22", r.serials()...)) })
}

// identities returns the state that each sled reports, by serial number.
func (r *rackWorkload) identities() map[string]wire.Identity {
	all := map[string]wire.Identity{}
	for _, s := range r.sleds {
		waitIdentity(r.test.t, r.test.nc, s.serial, "answers", func(id wire.Identity) bool { all[s.serial] = id; return true })
	}
	return all
}

// waitSledsCommitted reports whether, within the given time, every sled has committed the trust
// quorum, has started, and has the network config of the completed join.
func (r *rackWorkload) waitSledsCommitted(within time.Duration) bool {
	for end := time.Now().Add(within); ; <-time.After(100 * time.Millisecond) {
		committed := true
		for _, id := range r.identities() {
			committed = committed && id.CommittedEpoch != nil && id.Started && id.NetworkGeneration == r.generation
		}
		if committed || time.Now().After(end) {
			return committed
		}
	}
}

// isHalfReset reports whether the rack's status has a message, as it does after an unfinished
// reset.
func (r *rackWorkload) isHalfReset() bool {
	var s join.Status
	return r.request("status", "") && json.Unmarshal(r.lastReply.raw, &s) == nil && s.Message != ""
}

func (r *rackWorkload) lostStore() bool {
	return slices.ContainsFunc(r.sleds, func(s *rackSled) bool { return !s.storeLost.IsZero() })
}
