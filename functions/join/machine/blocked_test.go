package machine

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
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

// After any events, and with any permanent faults, a rack reaches its final state or its status
// names the cause.
func TestMachine_Property_BlockedRackReportsTheCause(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	blocked := map[State]int{}
	property.Check(t, func(rt *rapid.T) {
		c := profiles[rapid.IntRange(0, len(profiles)-1).Draw(rt, "profile")].chaos
		c.runRandomEvents(rt)
		for _, b := range c.all {
			s := c.sleds[b]
			s.silent, s.broken = false, map[string]int{}
			faults[rapid.IntRange(0, len(faults)-1).Draw(rt, "fault")](s)
			c.recordLoss(b) // the fault may be a wipe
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
		blocked[c.rec.State]++
		if silent > 0 {
			rt.Fatalf("the rack is blocked without a reported cause in %d of %d steps: %s", silent, last, encodeRecord(c.rec))
		}
	})
	t.Logf("blocked in %v", blocked)
}
