package acceptance

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The contract's limits on how long the work of a dead replica or coordinator may stall.
const (
	replicaTakeover     = 15 * time.Second
	coordinatorTakeover = 10 * time.Second
)

// The only replica is killed while a rack is stalled at each stage of a join. The next replica
// resumes from the records.
func TestJoinFault_ReplicaKilledAtEveryStep(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.runSleds(allStageSleds()...)
		replica := f.serve("join")
		f.holdAtEveryStage()
		replica.signal(syscall.SIGKILL)
		replica.waitExit(startLimit)

		f.releaseAll()
		f.serve("join")
		for _, p := range joinStages {
			f.waitStatus(promisedLimit(replicaTakeover), p.name, "continues", func(s join.Status) bool {
				return s.State == join.AwaitingCompletion || s.State == join.Completed
			})
		}

		for _, p := range joinStages {
			if g := f.completeJoin(p.name, p.sleds()...); g != 1 {
				t.Errorf("%s: generation %d", p.name, g)
			}
		}
	})
}

// The coordinator is killed while a rack is stalled at each stage of a join. Unless its epoch is
// being committed, another sled takes over with a higher epoch. When it returns, all sleds join.
func TestJoinFault_CoordinatorKilledAtEveryStep(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		coordinators := map[string]*sledProcess{}
		launched := func(serial string) {
			coordinators[serial] = startSled(t, f.sled(serial).proxy.URL(), serial, f.sled(serial).dir)
		}
		for _, p := range joinStages {
			launched(p.sleds()[0])
			f.runSleds(p.sleds()[1:]...)
			f.identity(p.sleds()[0])
		}
		f.serve("join")
		f.holdAtEveryStage()
		for _, c := range coordinators {
			c.signal(syscall.SIGKILL)
		}

		for _, p := range joinStages {
			if p.state != join.Reconfiguring && p.state != join.Preparing {
				continue
			}
			s := f.waitStatus(promisedLimit(coordinatorTakeover), p.name, "has another coordinator", func(s join.Status) bool {
				return s.State == join.Preparing && s.Config.Epoch > 1
			})
			if s.Config.Coordinator == baseboard(p.sleds()[0]) {
				t.Errorf("%s: epoch %d is coordinated by a dead sled", p.name, s.Config.Epoch)
			}
		}

		for serial, c := range coordinators {
			c.waitExit(startLimit)
			launched(serial)
		}
		f.releaseAll()
		for _, p := range joinStages {
			if g := f.completeJoin(p.name, p.sleds()...); g != 1 {
				t.Errorf("%s: generation %d", p.name, g)
			}
		}
	})
}

// NATS is restarted while a rack is stalled at each stage of a join.
func TestJoinFault_BrokerRestartedAtEveryStep(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.runSleds(allStageSleds()...)
		f.serve("join")
		f.holdAtEveryStage()
		f.node.Restart()
		f.releaseAll()
		for _, p := range joinStages {
			if g := f.completeJoin(p.name, p.sleds()...); g != 1 {
				t.Errorf("%s: generation %d", p.name, g)
			}
		}
	})
}

// A rack is reset at each stage of a join, while the sleds that stall it are silent. The error
// names them, and the rack remains. Their earlier requests arrive late. A second reset leaves
// nothing behind, and all sleds join again.
func TestJoinFault_ResetAtEveryStep(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.runSleds(allStageSleds()...)
		f.serve("join")
		f.holdAtEveryStage(wire.SledReset)
		first := map[string]string{}
		answers := requestConcurrently(t, f.nc, len(joinStages), func(i int) request {
			first[joinStages[i].name] = f.status(joinStages[i].name).ID
			return request{subject: "muster.join.reset." + joinStages[i].name, body: `{"confirm":"` + joinStages[i].name + `"}`}
		})
		for i, p := range joinStages {
			if p.heldOp == "" || p.state == join.Starting { // no sled is silent, or none was contacted
				answers[i].mustDecode(t, &wire.RackWasReset{})
				continue
			}
			e := answers[i].mustFailWith(t, wire.Unavailable)
			if got := fmt.Sprint(e.Details["unreachable"]); !strings.Contains(got, p.sleds()[p.heldSleds[0]]) || strings.Count(got, "serial_number") != 1 {
				t.Errorf("%s: unreachable %s", p.name, got)
			}
			mustRequest(t, f.nc, "muster.join.start."+p.name, rackBody(p.name, "172.20.15.22", p.sleds()...)).mustFailWith(t, wire.MultirackJoinInProgress)
		}
		f.releaseAll()
		for _, p := range joinStages {
			f.reset(p.name)
			for _, serial := range p.sleds() {
				if id := f.identity(serial); id.RackID != nil || id.PreparedEpoch != nil || id.CommittedEpoch != nil || id.Started || id.NetworkGeneration != 0 {
					t.Errorf("after the reset of %s its sled %s is %+v", p.name, serial, id)
				}
			}
			if s := f.startJoin(p.name, "172.20.15.23", p.sleds()...); s.ID == first[p.name] || !s.Changed {
				t.Errorf("%s restarts as %+v", p.name, s)
			}
		}
		for _, p := range joinStages {
			f.completeJoin(p.name, p.sleds()...)
		}
	})
}

// Requests and replies of a superseded epoch arrive while the next epoch is in progress.
func TestJoinFault_LateToASupersededEpoch(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		all := []string{"late1", "late2", "late3", "late4", "late5", "late6", "late7", "late8", "late9"}
		f.runSleds(all...)

		// The prepare of epoch 1 is late, and then so is the commit of epoch 2.
		f.holdRequests("late9", wire.SledPrepare)
		f.startJoin("late", "172.20.15.22", all...)
		f.waitStatus(startLimit, "late", "waits for late9", func(s join.Status) bool { return s.State == join.Preparing && len(s.Missing) == 1 })
		f.holdRequests("late8", wire.SledCommit)
		f.startJoin("late", "172.20.15.22", slices.Delete(slices.Clone(all), 0, 1)...) // another coordinator
		f.waitStatus(startLimit, "late", "prepares epoch 2", func(s join.Status) bool { return s.State == join.Preparing && s.Config.Epoch == 2 })
		f.holdRequests("late9")
		f.waitStatus(startLimit, "late", "waits for late8", func(s join.Status) bool { return s.State == join.Committing && len(s.Missing) == 1 })
		// Seven of eight sleds have committed, and six are enough to change the members.
		f.holdRequests("late8", wire.SledCommit, wire.SledPrepare)
		f.startJoin("late", "172.20.15.22", all...)
		f.waitStatus(startLimit, "late", "prepares epoch 3", func(s join.Status) bool { return s.State == join.Preparing && s.Config.Epoch == 3 })
		f.holdRequests("late8")
		f.completeJoin("late", all...)
		for _, serial := range all {
			if id := f.identity(serial); *id.CommittedEpoch != 3 || *id.PreparedEpoch != 3 {
				t.Errorf("%s: committed %d, prepared %d, want 3", serial, *id.CommittedEpoch, *id.PreparedEpoch)
			}
		}
	})
}

// A sled loses its store and returns with the same baseboard. If it had not committed, the join
// completes unaided. Otherwise status shows the sled, and a reset recovers the rack.
func TestJoinFault_SledWipedAndBack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		one, two := []string{"wipe1", "wipe2", "wipe3"}, []string{"gone1", "gone2", "gone3"}
		f.runSleds(append(one, two...)...)
		f.holdRequests("wipe3", wire.SledPrepare)
		f.holdRequests("gone3", wire.SledStart)
		f.startJoin("wipe", "172.20.15.22", one...)
		f.startJoin("gone", "172.20.15.22", two...)
		f.waitStatus(startLimit, "wipe", "waits for a prepare", func(s join.Status) bool { return s.State == join.Preparing && len(s.Missing) == 1 })
		f.waitStatus(startLimit, "gone", "waits for a start", func(s join.Status) bool { return s.State == join.StartingAgents && len(s.Missing) == 1 })
		for _, serial := range []string{"wipe2", "gone3"} {
			f.stopSled(serial)
			f.wipeStore(serial)
			f.runSleds(serial)
		}
		f.holdRequests("wipe3")
		f.holdRequests("gone3")
		f.completeJoin("wipe", one...)
		s := f.waitStatus(startLimit, "gone", "shows the sled that was wiped", func(s join.Status) bool {
			return len(s.Problems) == 1 && strings.Contains(s.Problems[0].Problem, "has lost its store")
		})
		if s.Problems[0].Baseboard != baseboard("gone3") || s.State != join.StartingAgents {
			t.Errorf("the status is %+v", s)
		}
		f.reset("gone")
		f.startJoin("gone", "172.20.15.22", two...)
		f.completeJoin("gone", two...)
	})
}

// Two operators start one rack at once, on two replicas.
func TestJoinFault_TwoStartsAtOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.serve("join")
		patient := []string{"Muster-Timeout", "20s"} // three servers on a busy machine
		for round := range 2 {
			same, other := fmt.Sprintf("same%d", round), fmt.Sprintf("other%d", round)
			sleds := func(rack string) []string { return []string{rack + "a", rack + "b", rack + "c"} }
			f.runSleds(append(sleds(same), sleds(other)...)...)
			answers := requestConcurrently(t, f.nc, 8, func(i int) request {
				if i%2 == 0 {
					return request{subject: "muster.join.start." + same, body: rackBody(same, "172.20.15.22", sleds(same)...), headers: patient}
				}
				return request{subject: "muster.join.start." + other, body: rackBody(other, fmt.Sprintf("172.20.15.%d", 30+i), sleds(other)...), headers: patient}
			})
			ids, equal, generations, changed := map[string]bool{}, map[uint64]bool{}, map[uint64]bool{}, 0
			for i, a := range answers {
				var s wire.JoinStarted
				a.mustDecode(t, &s)
				ids[s.Rack+s.ID] = true
				switch {
				case i%2 == 1:
					generations[s.Generation] = true
				case s.Changed:
					changed++
					fallthrough
				default:
					equal[s.Generation] = true
				}
			}
			if len(ids) != 2 || changed != 1 || len(equal) != 1 || len(generations) != 4 {
				t.Errorf("%d ids for two racks, %d of four equal requests changed it, generations %v and of different ones %v", len(ids), changed, equal, generations)
			}
			if g := f.completeJoin(same, sleds(same)...); !equal[g] { // numbers may skip
				t.Errorf("equal requests: generation %d, accepted were %v", g, equal)
			}
			if keys := openBucket(t, f.nc, wire.BucketNetworks).keys(same + "."); len(keys) != 1 {
				t.Errorf("equal requests left configs %v", keys)
			}
			last := f.completeJoin(other, sleds(other)...)
			for g := range generations {
				if g > last {
					t.Errorf("completed with %d, accepted were %v", last, generations)
				}
			}
			var shown wire.RackNetwork
			mustRequest(t, f.nc, "muster.join.network."+other, "").mustDecode(t, &shown)
			if shown.Generation != last {
				t.Errorf("the network is %d, the completed generation %d", shown.Generation, last)
			}
		}
	})
}

// A complete request races a correction of the network config on two replicas: either both start
// together, or complete arrives when the new config is stored but not yet accepted. The two are
// serialized, and complete returns the generation of an accepted correction.
func TestJoinFault_CompleteAndCorrectionAtOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.serve("join")
		won := map[string]int{}
		for i := range 4 {
			rack := fmt.Sprintf("race%d", i)
			sleds := []string{rack + "a", rack + "b", rack + "c"}
			f.runSleds(sleds...)
			f.startJoin(rack, "172.20.15.22", sleds...)
			if i%2 == 0 {
				f.waitStatus(startLimit, rack, "awaits completion", func(s join.Status) bool { return s.State == join.AwaitingCompletion })
			}
			correct := request{subject: "muster.join.start." + rack, body: rackBody(rack, "172.20.15.23", sleds...)}
			var complete, correction parsedReply
			if i%4 < 2 {
				both := []request{{subject: "muster.join.complete." + rack}, correct}
				answers := requestConcurrently(t, f.nc, 2, func(n int) request { return both[n] })
				complete, correction = answers[0], answers[1]
			} else {
				stored, err := f.nc.SubscribeSync("$KV.muster_networks." + rack + ".2")
				if err != nil {
					t.Fatal(err)
				}
				answered := make(chan error, 1)
				go func() {
					var err error
					correction, err = tryRequest(f.nc, startLimit, correct.subject, correct.body)
					answered <- err
				}()
				if _, err := stored.NextMsg(startLimit); err != nil {
					t.Fatal(err)
				}
				complete = mustRequest(t, f.nc, "muster.join.complete."+rack, "")
				if err := <-answered; err != nil {
					t.Fatal(err)
				}
			}
			final := f.completeJoin(rack, sleds...)
			if correction.failure != nil {
				won["complete"]++
				if c := correction.failure.Code; c != wire.MultirackJoinInProgress && c != wire.MultirackJoinCompleted {
					t.Errorf("the correction: %s", correction.raw)
				}
				if final != 1 {
					t.Errorf("the correction was refused, and %d is completed", final)
				}
			} else {
				won["correction"]++
				var s wire.JoinStarted
				correction.mustDecode(t, &s)
				if final != s.Generation {
					t.Errorf("generation %d was accepted, %d is completed", s.Generation, final)
				}
			}
			if complete.failure != nil {
				complete.mustFailWith(t, wire.MultirackJoinPendingConfigUpdate)
			} else {
				var c wire.JoinCompleted
				if complete.mustDecode(t, &c); c.BootstoreGeneration != final {
					t.Errorf("complete answered %d, and then %d", c.BootstoreGeneration, final)
				}
			}
			if keys := openBucket(t, f.nc, wire.BucketNetworks).keys(rack + "."); len(keys) != 1 && final == 1 {
				t.Errorf("%s completed with generation 1, and stored are %v", rack, keys)
			}
		}
		t.Logf("came first: %v", won)
	})
}
