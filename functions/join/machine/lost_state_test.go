package machine

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

// Any of three sleds lose their stores at any step of the join, before or after the complete
// request. The rack must end completed with all sleds intact, or blocked with a status that names
// the sled.
func TestLoss_OfAnySledsAtAnyStep(t *testing.T) {
	t.Parallel()
	const steps = 12
	healed, stuck := 0, 0
	for at := range steps {
		for who := 1; who < 1<<3; who++ {
			for _, early := range []bool{true, false} {
				sim := simulationOf(t, "a", "b", "c")
				sim.join("a", "b", "c")
				if early {
					_, _, _ = sim.complete()
				}
				for range at {
					sim.step(1)
				}
				var lost []wire.Baseboard
				for i, b := range sim.boards() {
					if who&(1<<i) != 0 {
						sim.sleds[b].wipe()
						sim.recordLoss(b)
						lost = append(lost, b)
					}
				}
				was := sim.rec.State
				for range 60 {
					sim.step(1)
					sim.now = sim.now.Add(pollMax)
				}
				if _, _, err := sim.complete(); err != nil {
					t.Fatal(err)
				}
				for range 60 {
					sim.step(1)
					sim.now = sim.now.Add(pollMax)
				}
				name := fmt.Sprintf("%s lost their stores in %s, completion asked for early %t", names(lost), was, early)
				intact := !slices.ContainsFunc(sim.rec.Peers, func(b wire.Baseboard) bool {
					return sim.sleds[b].committed != sim.rec.Epoch || sim.sleds[b].generation != sim.rec.Accepted
				})
				switch {
				case was == Completed: // before the loss
				case sim.rec.State == Completed && intact:
					healed++
				case sim.rec.State != Completed && slices.ContainsFunc(lost, func(b wire.Baseboard) bool { return hasProblem(sim.rec.Problems, b) }):
					stuck++
				default:
					t.Errorf("%s: intact %t\n%s", name, intact, encodeRecord(sim.rec))
				}
			}
		}
	}
	if healed == 0 || stuck == 0 {
		t.Errorf("%d racks recovered and %d were blocked: too few to cover both outcomes", healed, stuck)
	}
}

// A sled that is silent for long does not block completion, unless it has reported a lost store or
// too few other sleds ack.
func TestComplete_WithoutASilentSled(t *testing.T) {
	for _, x := range []struct {
		name, away, lost string // lost: sleds that lost their store before going silent
		age              time.Duration
		want             State
	}{
		{"briefly silent", "c", "", silentSledTimeout - 1, ConfiguringNetwork},
		{"silent past the timeout", "c", "", silentSledTimeout, Completed},
		{"silent after losing its store", "c", "c", silentSledTimeout, ConfiguringNetwork},
		{"two silent sleds", "b,c", "", silentSledTimeout, ConfiguringNetwork},
	} {
		sim := simulationOf(t, "a", "b", "c")
		sim.join("a", "b", "c")
		sim.until(AwaitingCompletion)
		if _, _, err := sim.complete(); err != nil {
			t.Fatal(err)
		}
		r := sim.rec.Clone()
		round := func(silence bool, age time.Duration) {
			var replies []SledReply
			for _, a := range Plan(r, age) {
				n := SledReply{From: a.To, Op: a.Op}
				switch {
				case silence && slices.Contains(sledsNamed(x.away), a.To):
					n = Silent(a)
				case x.lost == a.To.SerialNumber:
					n.Err = wire.Errorf(wire.NotPrepared, "not in a rack")
				}
				replies = append(replies, n)
			}
			ApplyReplies(r.Clone(), r, replies, sim.now, nil, age)
		}
		if x.lost != "" {
			round(false, 0)
		}
		round(true, 0)
		round(true, x.age)
		if r.State != x.want {
			t.Errorf("%s: %s", x.name, encodeRecord(r))
		}
	}
}

// If two racks list a sled, exactly one owns it, and both agree on which.
func TestOtherRacks_AgreeOnTheOwnerOfASled(t *testing.T) {
	b := sledNamed("a")
	var racks []Rival
	for i, r := range []*Record{
		{State: Starting}, {State: Starting, Since: 1}, {State: Preparing, Since: 7}, {State: Committing, Since: 8},
		{State: Completed, LastCommitted: new(uint64(1)), Since: 9}, {State: Completed, LastCommitted: new(uint64(1))}, {State: InvalidMembershipSize, Since: 3},
	} {
		r.Peers, r.RackID = []wire.Baseboard{b}, fmt.Sprint(i)
		racks = append(racks, Rival{fmt.Sprint(i), r, uint64(100 + i)})
	}
	for i, one := range racks {
		for _, other := range racks[i+1:] {
			first := findOtherRacks(one, []Rival{other}, SledReply{From: b}).First != ""
			second := findOtherRacks(other, []Rival{one}, SledReply{From: b}).First != ""
			if first == second {
				t.Errorf("%s and %s: %t, %t", one.Name, other.Name, first, second)
			}
		}
	}
	if got := findOtherRacks(racks[0], racks[1:], SledReply{From: sledNamed("b")}); got != (otherRacks{}) {
		t.Errorf("for a sled that no rack lists: %+v", got)
	}
}

// A rack does not take a sled that another rack listed first, even if the sled reports itself as
// free or is silent.
func TestChooseCoordinator_RespectsAPriorClaim(t *testing.T) {
	for name, id := range map[string]*wire.Identity{"free": {}, "silent": nil} {
		r := &Record{State: Starting, RackID: "r", Peers: sledsNamed("a,b,c")}
		replies := []SledReply{{From: sledNamed("a"), Op: wire.SledIdentity, Identity: id, Others: otherRacks{First: "r9"}}}
		if id == nil {
			replies[0].Silent, replies[0].Err = true, wire.Errorf(wire.Unavailable, "no answer")
		}
		for _, b := range sledsNamed("b,c") {
			replies = append(replies, SledReply{From: b, Op: wire.SledIdentity, Identity: &wire.Identity{}})
		}
		ApplyReplies(r.Clone(), r, replies, time.Time{}, nil, newProblemDelay)
		if r.State != Starting || len(r.Problems) != 1 || !strings.Contains(r.Problems[0].Problem, "rack r9") {
			t.Errorf("%s: %s", name, encodeRecord(r))
		}
		own := "r"
		replies[0] = SledReply{From: sledNamed("a"), Op: wire.SledIdentity, Identity: &wire.Identity{RackID: &own}, Others: otherRacks{First: "r9"}}
		if ApplyReplies(r.Clone(), r, replies, time.Time{}, nil, newProblemDelay); r.State != Reconfiguring {
			t.Errorf("with a sled that already belongs to this rack: %s", encodeRecord(r))
		}
	}
}

// Advice is pasted into a shell, so it includes the rack ID that a sled reports only if that is a
// valid name.
func TestOtherRackProblem_OmitsAnUnsafeRackIDFromCommands(t *testing.T) {
	evil := "x'; reboot; '"
	for id, command := range map[string]bool{"9bb7e0c4-0000": true, evil: false} {
		p := otherRackProblem(SledReply{From: sledNamed("a"), Identity: &wire.Identity{RackID: &id}})
		if got := strings.Contains(p.Problem, `muster call sled.913-0000019.a.reset '{"rack_id":"`+id+`"}'`); got != command {
			t.Errorf("%q: %s", id, p.Problem)
		}
		if !command && strings.Contains(p.Problem, "muster call") {
			t.Errorf("%q: %s", id, p.Problem)
		}
	}
}

// The problem of a sled that has lost its store states whether the secret is still recoverable.
func TestStatus_ReportsWhetherTheSecretIsRecoverable(t *testing.T) {
	r := &Record{RackID: "r", State: Completed, LastCommitted: new(uint64(2)), Epoch: 2, Peers: sledsNamed("a,b,c,d,e,f"), Sleds: []Sled{{}}}
	s := Describe("r1", r)
	s.MarkLost(r, sledsNamed("b,e"))
	if len(s.Problems) != 2 || !strings.Contains(s.Problems[0].Problem, "4 sleds still have a share and 4 are needed: the secret can still be recovered") {
		t.Errorf("%+v", s.Problems)
	}
	s.MarkLost(r, sledsNamed("a,b,e"))
	if len(s.Problems) != 3 || !strings.Contains(s.Problems[0].Problem, "the secret is lost") {
		t.Errorf("%+v", s.Problems)
	}
}
