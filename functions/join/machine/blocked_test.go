package machine

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/wire"
)

// faults are the permanent faults that a sled can be given. The first two entries inject none.
var faults = []func(*modelSled){
	func(*modelSled) {}, func(*modelSled) {}, func(s *modelSled) { s.silent = true }, (*modelSled).wipe,
	func(s *modelSled) { s.wipe(); s.rackID = "rack-of-others" },
	func(s *modelSled) { s.committed += 3; clear(s.commits) },
	alwaysFail(wire.SledIdentity), alwaysFail(wire.SledReconfigure), alwaysFail(wire.SledPrepare), alwaysFail(wire.SledCommit), alwaysFail(wire.SledStart),
	alwaysFail(wire.SledNetwork),
}

func alwaysFail(op string) func(*modelSled) { return func(s *modelSled) { s.broken[op] = 1 << 30 } }

// Whatever has happened and whatever faults stay: a rack gets to its end, or its status says what keeps it from there.
func TestMachine_Property_ARackThatStandsStillSaysWhy(t *testing.T) {
	t.Parallel()
	stood := map[State]int{}
	rapid.Check(t, func(rt *rapid.T) {
		c := profiles[rapid.IntRange(0, len(profiles)-1).Draw(rt, "profile")].chaos
		c.runRandomEvents(rt)
		for _, b := range c.all {
			s := c.sleds[b]
			s.silent, s.broken = false, map[string]int{}
			faults[rapid.IntRange(0, len(faults)-1).Draw(rt, "fault")](s)
			c.recordLoss(b) // it may be
		}
		c.rounds, c.inFlight = map[int]*round{}, nil
		if !c.rec.Exists() {
			return
		}
		const steps, last = 80, 20
		silent := 0
		for i := range steps {
			c.step(1)
			c.now = c.now.Add(time.Second)
			if st := Describe("r1", c.rec); i >= steps-last && len(st.Problems) == 0 && st.Message == "" {
				silent++
			}
		}
		if !c.rec.Resetting && slices.Contains([]State{AwaitingCompletion, Completed, Initialized}, c.rec.State) {
			return
		}
		stood[c.rec.State]++
		if silent > 0 {
			rt.Fatalf("it stands still and does not say why in %d of %d looks: %s", silent, last, encodeRecord(c.rec))
		}
	})
	t.Logf("stood in %v", stood)
}
