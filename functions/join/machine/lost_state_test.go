package machine

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

// Three sleds, and any of them lose their stores at any step of the join, before or after its completion was asked for. In the end
// the rack is completed with all of them whole, or it is not and says which one holds it up.
func TestLoss_OfAnySledsAtAnyStep(t *testing.T) {
	t.Parallel()
	const steps = 12
	healed, stuck := 0, 0
	for at := range steps {
		for who := 1; who < 1<<3; who++ {
			for _, early := range []bool{true, false} {
				w := simulationOf(t, "a", "b", "c")
				w.join("a", "b", "c")
				if early {
					_, _, _ = w.complete()
				}
				for range at {
					w.step(1)
				}
				var lost []wire.Baseboard
				for i, b := range w.boards() {
					if who&(1<<i) != 0 {
						w.sleds[b].wipe()
						w.recordLoss(b)
						lost = append(lost, b)
					}
				}
				was := w.rec.State
				for range 60 {
					w.step(1)
					w.now = w.now.Add(pollMax)
				}
				if _, _, err := w.complete(); err != nil {
					t.Fatal(err)
				}
				for range 60 {
					w.step(1)
					w.now = w.now.Add(pollMax)
				}
				name := fmt.Sprintf("%s lost their stores in %s, completion asked for early %t", names(lost), was, early)
				whole := !slices.ContainsFunc(w.rec.Peers, func(b wire.Baseboard) bool {
					return w.sleds[b].committed != w.rec.Epoch || w.sleds[b].generation != w.rec.Accepted
				})
				switch {
				case was == Completed: // before the loss
				case w.rec.State == Completed && whole:
					healed++
				case w.rec.State != Completed && slices.ContainsFunc(lost, func(b wire.Baseboard) bool { return hasProblem(w.rec.Problems, b) }):
					stuck++
				default:
					t.Errorf("%s: whole %t\n%s", name, whole, encodeRecord(w.rec))
				}
			}
		}
	}
	if healed == 0 || stuck == 0 {
		t.Errorf("%d were healed and %d not: this proves less than it seems to", healed, stuck)
	}
}

// A sled that is away for long does not keep its rack from being completed, unless it said that it has lost something, or too few
// others have what it takes.
func TestComplete_WithoutASledThatIsAway(t *testing.T) {
	for _, x := range []struct {
		name, away, lost string // lost: before it went
		age              time.Duration
		want             State
	}{
		{"for a moment", "c", "", silentSledTimeout - 1, ConfiguringNetwork},
		{"for long", "c", "", silentSledTimeout, Completed},
		{"without its store", "c", "c", silentSledTimeout, ConfiguringNetwork},
		{"with another", "b,c", "", silentSledTimeout, ConfiguringNetwork},
	} {
		w := simulationOf(t, "a", "b", "c")
		w.join("a", "b", "c")
		w.until(AwaitingCompletion)
		if _, _, err := w.complete(); err != nil {
			t.Fatal(err)
		}
		r := w.rec.Clone()
		look := func(silence bool, age time.Duration) {
			var answers []SledReply
			for _, a := range Plan(r, age) {
				n := SledReply{From: a.To, Op: a.Op}
				switch {
				case silence && slices.Contains(sledsNamed(x.away), a.To):
					n = Silent(a)
				case x.lost == a.To.SerialNumber:
					n.Err = wire.Errorf(wire.NotPrepared, "of no rack")
				}
				answers = append(answers, n)
			}
			ApplyReplies(r.Clone(), r, answers, w.now, nil, age)
		}
		if x.lost != "" {
			look(false, 0)
		}
		look(true, 0)
		look(true, x.age)
		if r.State != x.want {
			t.Errorf("%s: %s", x.name, encodeRecord(r))
		}
	}
}

// Of two racks that name a sled one has it, and both agree on which.
func TestOthers_TwoRacksAgreeOnWhoHasASled(t *testing.T) {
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
		t.Errorf("of a sled that nobody names: %+v", got)
	}
}

// A sled that another rack names first is not taken, though it says that it is free, or nothing.
func TestChoose_TakesNoSledOfAnother(t *testing.T) {
	for name, id := range map[string]*wire.Identity{"free": {}, "silent": nil} {
		r := &Record{State: Starting, RackID: "r", Peers: sledsNamed("a,b,c")}
		answers := []SledReply{{From: sledNamed("a"), Op: wire.SledIdentity, Identity: id, Others: otherRacks{First: "r9"}}}
		if id == nil {
			answers[0].Silent, answers[0].Err = true, wire.Errorf(wire.Unavailable, "no answer")
		}
		for _, b := range sledsNamed("b,c") {
			answers = append(answers, SledReply{From: b, Op: wire.SledIdentity, Identity: &wire.Identity{}})
		}
		ApplyReplies(r.Clone(), r, answers, time.Time{}, nil, newProblemDelay)
		if r.State != Starting || len(r.Problems) != 1 || !strings.Contains(r.Problems[0].Problem, "rack r9") {
			t.Errorf("%s: %s", name, encodeRecord(r))
		}
		own := "r"
		answers[0] = SledReply{From: sledNamed("a"), Op: wire.SledIdentity, Identity: &wire.Identity{RackID: &own}, Others: otherRacks{First: "r9"}}
		if ApplyReplies(r.Clone(), r, answers, time.Time{}, nil, newProblemDelay); r.State != Reconfiguring {
			t.Errorf("one that is ours already: %s", encodeRecord(r))
		}
	}
}

// What is advised for a sled is a command as it stands; what a sled calls its rack is no part of it unless it is a name.
func TestForeign_AdvisesNoCommandOfASleds(t *testing.T) {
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

// What is said of sleds that have lost their stores tells whether the secret can still be recovered.
func TestStatus_SaysWhatALossMeans(t *testing.T) {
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
