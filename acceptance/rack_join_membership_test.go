package acceptance

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A sled of rack A does not answer its prepare. On the same replica, that delays neither rack B
// nor 50 declarations.
func TestSlowSledDelaysNoOtherRequest(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join", "declare")
		slow, quick := []string{"slow1", "slow2", "slow3"}, []string{"quick1", "quick2", "quick3"}
		f.runSleds(append(slices.Clone(slow), quick...)...)
		f.holdRequests("slow3", wire.SledPrepare)
		f.startJoin("A", "172.20.15.22", slow...)
		f.waitStatus(startLimit, "A", "waits for its slow sled", func(s join.Status) bool { return s.State == join.Preparing && len(s.Missing) == 1 })
		began := time.Now()
		f.startJoin("B", "172.20.15.22", quick...)
		for _, a := range requestConcurrently(t, f.nc, 50, func(i int) request {
			return request{subject: fmt.Sprintf("muster.declare.set.h%d.atlas", i%5), body: stateBody("up")}
		}) {
			a.mustSucceed(t)
		}
		f.waitStatus(startLimit, "B", "has joined", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		if took := time.Since(began); took > promisedLimit(time.Second) {
			t.Errorf("rack B and the declarations took %v", took)
		}
		if s := f.status("A"); s.State != join.Preparing {
			t.Errorf("A is %s while its sled's prepare is delayed", s.State)
		}
		f.holdRequests("slow3")
		f.completeJoin("A", slow...)
	})
}

// sledStates returns the states that join.sleds reports.
func (f *sledFleet) sledStates() map[string]string {
	f.t.Helper()
	var list wire.Sleds
	mustRequest(f.t, f.nc, "muster.join.sleds", "").mustDecode(f.t, &list)
	states := map[string]string{}
	for _, s := range list.Sleds {
		states[s.Baseboard.SerialNumber] = s.State
	}
	return states
}

// Seven of nine sleds have committed, and the two silent ones are replaced. The first coordinator
// of the new epoch is silent.
func TestTwoOfNineSledsAreReplaced(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		var nine []string
		for i := range 9 {
			nine = append(nine, fmt.Sprintf("s%d", i+1))
		}
		f.runSleds(append(slices.Clone(nine), "x1", "x2")...)
		for _, silent := range []string{"s8", "s9"} {
			f.holdRequests(silent, wire.SledCommit)
		}
		first := f.startJoin("r2", "172.20.15.22", nine...)
		f.waitStatus(startLimit, "r2", "has seven commits", func(s join.Status) bool { return s.State == join.Committing && len(s.Missing) == 2 })
		natstest.Eventually(t, startLimit, "seven are members, two are not", func() bool {
			s := f.sledStates()
			return s["s7"] == wire.SledMember && s["s8"] == wire.SledPrepared && s["s9"] == wire.SledPrepared && s["x1"] == wire.SledFree
		})

		f.holdRequests("s1", wire.SledReconfigure, wire.SledCoordinatorStatus)
		for _, newcomer := range []string{"x1", "x2"} {
			f.holdRequests(newcomer, wire.SledCommit)
		}
		seven := append(slices.Clone(nine[:7]), "x1", "x2")
		again := f.startJoin("r2", "172.20.15.22", seven...)
		if again.ID != first.ID || again.Generation != first.Generation || !again.Changed {
			t.Errorf("the correction is %+v after %+v", again, first)
		}
		s := f.waitStatus(startLimit, "r2", "begins another epoch", func(s join.Status) bool { return s.State == join.Reconfiguring })
		if s.Epoch < 2 || s.LastCommittedEpoch == nil || *s.LastCommittedEpoch != 1 {
			t.Errorf("the new epoch is %d, after %v", s.Epoch, s.LastCommittedEpoch)
		}
		s = f.waitStatus(promisedLimit(coordinatorTakeover), "r2", "has another coordinator", func(s join.Status) bool {
			return s.State == join.Committing && s.Epoch > 2 && len(s.Missing) == 2
		})
		if s.Epoch != 3 || s.LastCommittedEpoch == nil || *s.LastCommittedEpoch != 1 {
			t.Errorf("epoch %d, after %v", s.Epoch, s.LastCommittedEpoch)
		}
		natstest.Eventually(t, startLimit, "the newcomers show as prepared", func() bool {
			s := f.sledStates()
			return s["x1"] == wire.SledPrepared && s["x2"] == wire.SledPrepared
		})
		for _, newcomer := range []string{"x1", "x2"} {
			f.holdRequests(newcomer)
		}
		f.holdRequests("s1")
		f.completeJoin("r2", seven...)
		natstest.Eventually(t, startLimit, "the newcomers have started, the two replaced have forgotten the rack", func() bool {
			s := f.sledStates()
			return s["x1"] == wire.SledStarted && s["x2"] == wire.SledStarted && s["s8"] == wire.SledFree && s["s9"] == wire.SledFree
		})
	})
}

// A sled acks its prepare and its commit, and its start fails three times. Start is repeated meanwhile.
func TestFailedStartOfASledIsRepeated(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		sleds := []string{"sick1", "sick2", "sick3"}
		dir := t.TempDir()
		tries, cure := filepath.Join(dir, "tries"), filepath.Join(dir, "cure")
		f.sled("sick2").onStart = fmt.Sprintf("echo try >>%s; echo no power at $(date +%%N) >&2; test -e %s", tries, cure)
		f.runSleds(sleds...)
		var first wire.JoinStarted
		body := joinBody("172.20.15.22", sleds...)
		mustRequest(t, f.nc, "muster.join.start.r1", body, "Muster-Request-Id", "one").mustDecode(t, &first)
		s := f.waitStatus(startLimit, "r1", "shows why the start failed", func(s join.Status) bool {
			return s.State == join.StartingAgents && len(s.Sleds) == 3 && s.Sleds[1].StartState.LastError != ""
		})
		if got := s.Sleds[1].StartState; got.Type != "in_progress" || !strings.Contains(got.LastError, "no power") || len(s.Missing) != 1 {
			t.Errorf("the status is %+v", s)
		}
		for i, headers := range [][]string{{"Muster-Request-Id", "one"}, {"Muster-Request-Id", "two"}, nil} {
			var again wire.JoinStarted
			mustRequest(t, f.nc, "muster.join.start.r1", body, headers...).mustDecode(t, &again)
			if again.ID != first.ID || again.Generation != first.Generation || again.Changed != (i == 0) { // the first one's outcome
				t.Errorf("start again with %v: %+v after %+v", headers, again, first)
			}
		}
		natstest.Eventually(t, startLimit, "three starts have failed", func() bool { return len(readLines(t, tries)) >= 3 })
		if s := f.status("r1"); s.State != join.StartingAgents {
			t.Errorf("the join has gone back to %s", s.State)
		}
		if got := f.sledStates()["sick2"]; got != wire.SledMember {
			t.Errorf("a sled that has committed and not started shows as %s", got)
		}
		if id := f.identity("sick2"); id.Started || id.CommittedEpoch == nil || *id.CommittedEpoch != 1 {
			t.Errorf("the sled reports %+v", id)
		}
		if err := os.WriteFile(cure, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		f.waitStatus(startLimit, "r1", "has joined", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
		f.completeJoin("r1", sleds...)
		// Each failure has a different message, which must not cause a revision each time.
		if n := len(f.history("r1")); n > 20 {
			t.Errorf("%d revisions", n)
		}
	})
}

// Complete is requested repeatedly, its reply is lost, and its replica is killed midway. There is
// one outcome and one change.
func TestRepeatedCompleteHasOneOutcome(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		replica := f.serve("join")
		sleds := []string{"done1", "done2", "done3"}
		f.runSleds(sleds...)
		f.holdRequests("done3", wire.SledNetwork)
		f.startJoin("r1", "172.20.15.22", sleds...)
		f.waitStatus(startLimit, "r1", "waits for a network config to be written", func(s join.Status) bool {
			return s.State == join.ConfiguringNetwork && len(s.Missing) == 1
		})
		f.startCompletion("r1") // its reply is lost
		var sealed bool
		natstest.Eventually(t, startLimit, "completion is recorded", func() bool {
			_, err := f.nc.Request("muster.join.status.r1", nil, time.Second)
			if err != nil {
				return false
			}
			for _, e := range openBucket(t, f.nc, wire.BucketRacks).history("r1") {
				sealed = sealed || bytes.Contains(e.Value(), []byte(`"sealed":true`))
			}
			return sealed
		})
		mustRequest(t, f.nc, "muster.join.complete.r1", "", "Muster-Timeout", "300ms").mustFailWith(t, wire.DeadlineExceeded)
		mustRequest(t, f.nc, "muster.join.start.r1", joinBody("172.20.15.23", sleds...)).mustFailWith(t, wire.MultirackJoinInProgress)
		var waiting atomic.Int32
		sub, err := f.nc.Subscribe("lost", func(*nats.Msg) { waiting.Add(1) })
		if err != nil {
			t.Fatal(err)
		}
		defer sub.Unsubscribe() //nolint:errcheck // the connection is closed anyway
		if err := f.nc.PublishRequest("muster.join.complete.r1", "lost", nil); err != nil {
			t.Fatal(err)
		}
		if err := f.nc.Flush(); err != nil {
			t.Fatal(err)
		}
		replica.signal(syscall.SIGKILL)
		replica.waitExit(startLimit)
		f.holdRequests("done3")
		f.serve("join")
		f.serve("join")
		want := f.completeJoin("r1", sleds...)
		answers := requestConcurrently(t, f.nc, 10, func(int) request { return request{subject: "muster.join.complete.r1"} })
		for range 2 {
			answers = append(answers, mustRequest(t, f.nc, "muster.join.complete.r1", ""))
		}
		for _, a := range answers {
			var got wire.JoinCompleted
			if a.mustDecode(t, &got); got.BootstoreGeneration != want || want != 1 {
				t.Errorf("generation %d, then %d", want, got.BootstoreGeneration)
			}
		}
		completed := 0
		for _, r := range f.history("r1") {
			if r.State == string(join.Completed) {
				completed++
			}
		}
		if completed != 1 {
			t.Errorf("%d revisions are completed, want one: each is an event", completed)
		}
		if n := waiting.Load(); n != 0 {
			t.Errorf("a killed replica answered %d times", n)
		}
	})
}

// An invalid membership is rejected with the rule that it breaks, and no sled is contacted.
func TestInvalidMembershipsAreRejected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.runSleds("m1", "m2", "m3")
		contacts := make(chan string, 10000)
		if _, err := f.nc.Subscribe("muster.sled.>", func(m *nats.Msg) { contacts <- m.Subject }); err != nil {
			t.Fatal(err)
		}
		contacted := func() (all []string) {
			if err := f.nc.Flush(); err != nil {
				t.Fatal(err)
			}
			for {
				select {
				case s := <-contacts:
					all = append(all, s)
				default:
					return all
				}
			}
		}
		many := func(n int) (all []string) {
			for i := range n {
				all = append(all, fmt.Sprintf("none%d", i))
			}
			return all
		}
		for name, x := range map[string]struct {
			serials []string
			rule    string
		}{
			"duplicates": {[]string{"m1", "m2", "m2"}, "trust_quorum_peers[2]"},
			"no serial":  {[]string{"m1", "m2", ""}, "trust_quorum_peers[2].serial_number"},
		} {
			e := mustRequest(t, f.nc, "muster.join.start.refused", joinBody("172.20.15.22", x.serials...)).mustFailWith(t, wire.InvalidRequest)
			if got := fmt.Sprint(e.Details["problems"]); !strings.Contains(got, x.rule) {
				t.Errorf("%s: problems %s, want %s", name, got, x.rule)
			}
		}
		for rack, n := range map[string]int{"two": 2, "thirtythree": 33} {
			f.startJoin(rack, "172.20.15.22", many(n)...)
			s := f.waitStatus(startLimit, rack, "waits for a correction", func(s join.Status) bool { return s.State == join.InvalidMembershipSize })
			if !strings.Contains(s.Message, fmt.Sprint(n)) || !strings.Contains(s.Message, "3 to 32") {
				t.Errorf("%d sleds: %q", n, s.Message)
			}
		}
		if all := contacted(); len(all) > 0 {
			t.Errorf("sleds were contacted for a rejected request: %v", all)
		}
		f.startJoin("thirtytwo", "172.20.15.22", many(32)...)
		f.waitStatus(startLimit, "thirtytwo", "looks for its sleds", func(s join.Status) bool { return s.State == join.Starting && len(s.Missing) == 32 })
		f.startJoin("two", "172.20.15.22", "m1", "m2", "m3")
		f.completeJoin("two", "m1", "m2", "m3")
		if all := contacted(); len(all) == 0 {
			t.Error("the spy sees nothing")
		}

		// The sleds validate requests too, here in a rack that has committed epoch 1.
		id := f.identity("m1")
		order := func(rack, epoch, last, threshold string, serials ...string) string {
			body := joinBody("", serials...)
			peers := body[strings.Index(body, "["):strings.Index(body, `,"rack_network_config"`)]
			return fmt.Sprintf(`{"rack_id":"%s","epoch":%s,"last_committed_epoch":%s,"threshold":%s,"members":%s}`, rack, epoch, last, threshold, peers)
		}
		five := []string{"m1", "m2", "m3", "m4", "m5"}
		for name, x := range map[string]struct {
			body, rule string
			code       wire.Code
		}{
			"threshold 0":         {order(*id.RackID, "2", "1", "0", five...), "threshold", wire.InvalidRequest},
			"threshold 1":         {order(*id.RackID, "2", "1", "1", five...), "threshold", wire.InvalidRequest},
			"threshold n":         {order(*id.RackID, "2", "1", "5", five...), "threshold", wire.InvalidRequest},
			"two members":         {order(*id.RackID, "2", "1", "2", "m1", "m2"), "membership_size", wire.InvalidRequest},
			"a member twice":      {order(*id.RackID, "2", "1", "2", "m1", "m2", "m2"), "duplicate_member", wire.InvalidRequest},
			"coordinator outside": {order(*id.RackID, "2", "1", "2", "m2", "m3", "m4"), "", wire.NotMember},
			"another rack":        {order("other", "2", "1", "2", "m1", "m2", "m3"), "", wire.WrongRack},
			"epoch 0":             {order(*id.RackID, "0", "null", "2", "m1", "m2", "m3"), "epoch", wire.InvalidRequest},
			"epoch 2^63":          {order(*id.RackID, "9223372036854775808", "1", "2", "m1", "m2", "m3"), "epoch", wire.InvalidRequest},
			"equal epoch, others": {order(*id.RackID, "1", "null", "3", five...), "", wire.EpochConflict},
			"wrong last":          {order(*id.RackID, "3", "2", "2", "m1", "m2", "m3"), "", wire.LastCommittedEpochMismatch},
			"no last":             {order(*id.RackID, "3", "null", "2", "m1", "m2", "m3"), "", wire.LastCommittedEpochMismatch},
		} {
			m, err := f.nc.Request(wire.SledSubject(baseboard("m1"), wire.SledReconfigure), []byte(x.body), startLimit)
			if err != nil {
				t.Fatal(err)
			}
			if text := string(m.Data); !strings.Contains(text, `"error_code":"`+string(x.code)+`"`) || !strings.Contains(text, x.rule) {
				t.Errorf("%s: %s, want %s and rule %q", name, text, x.code, x.rule)
			}
		}
		if after := f.identity("m1"); *after.PreparedEpoch != 1 || *after.CommittedEpoch != 1 {
			t.Errorf("the sled applied a rejected request: %+v", after)
		}
	})
}
