package acceptance

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"muster/functions/join"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestJoin_CompleteNeverMovesTheStateBack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.runSleds("a", "b", "c")
		f.startJoin("r1", "172.20.15.22", "a", "b", "c")
		waitState(t, f.nc, "r1", join.AwaitingCompletion)
		f.completeJoin("r1", "a", "b", "c")

		var states []join.State
		for _, revision := range openBucket(t, f.nc, wire.BucketRacks).history("r1") { // each is an event
			var record struct{ State join.State }
			if err := json.Unmarshal(revision.Value(), &record); err != nil {
				t.Fatal(err)
			}
			states = append(states, record.State)
		}
		states = slices.Compact(states)
		if after := states[slices.Index(states, join.AwaitingCompletion)+1:]; !slices.Equal(after, []join.State{join.Completed}) {
			t.Errorf("states were %v", states)
		}
	})
}

func TestRackChange_WaitsForSledsThatReturn(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newSledFleet(t)
		f.serve("join")
		f.runSleds("a", "b", "c", "d")
		f.joinRack("a", "b", "c")
		f.stopSled("b")
		f.stopSled("c")
		polls, err := f.nc.SubscribeSync(wire.SledSubjects(wire.SledIdentity))
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		defer func() { <-done }()
		go func() {
			defer close(done)
			a, err := tryRequest(f.nc, time.Minute, "muster.join.members.r1", membersBody("a", "b", "d"), wire.HeaderTimeout, "30s")
			if err != nil || a.failure != nil {
				t.Errorf("members: %v, %s", err, a.raw)
			}
		}()
		for range 3 { // the first poll, which b and c miss
			if _, err := polls.NextMsg(startLimit); err != nil {
				t.Fatal(err)
			}
		}
		f.runSleds("b", "c")
	})
}
