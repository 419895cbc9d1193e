package steer

import "testing"

func TestPlace(t *testing.T) {
	follower := Observation{Healthy: true}
	claimed := Observation{Healthy: true, Claimed: true}
	leader := Observation{Healthy: true, Leads: true}
	loaded := Observation{Healthy: true, Leads: true, Load: busyLoad + 1}

	works := Placement{Light: true, Quiet: true}
	defers := Placement{Light: true, Quiet: true, Defers: true}
	attracts := Placement{Light: true, Quiet: true, Leads: true, Claims: true, Attracts: true}
	shares := Placement{Leads: true, Claims: true}

	var placer Placer
	for _, step := range []struct {
		name   string
		passes int
		seen   Observation
		want   Placement
	}{
		{"no claim, as beside an older leader", 1, follower, works},
		{"a claim", 1, claimed, defers},
		{"a new leader has yet to claim", handoverPasses - 1, follower, defers},
		{"it never does", 1, follower, works},
		{"a peer is silent", 1, Observation{Claimed: true, PeerMissing: true}, Placement{Light: true, Defers: true}},
		{"elected beside an old claim", 1, Observation{Healthy: true, Leads: true, Claimed: true}, attracts},
		{"a leader that does not serve", 1, Observation{Leads: true}, Placement{Light: true, Quiet: true, Leads: true}},
		{"a burst", busyPasses - 1, loaded, attracts},
		{"a pause", 1, leader, attracts},
		{"load begins", busyPasses - 1, loaded, attracts},
		{"load lasts", 1, loaded, Placement{Leads: true, Claims: true, Attracts: true}},
		{"busy", 2 * calmPasses, loaded, shares},
		{"load ends", calmPasses - 1, leader, shares},
		{"calm", 1, leader, attracts},
	} {
		for pass := range step.passes {
			if got := placer.Place(step.seen); got != step.want {
				t.Fatalf("%s, pass %d: got %+v, want %+v", step.name, pass, got, step.want)
			}
		}
	}
}

func TestPlace_LeaderThatCannotStartAProcessStepsAside(t *testing.T) {
	var p Placer
	if got := p.Place(Observation{Leads: true, Healthy: true, CannotStart: true}); got.Claims || got.Attracts || !got.Defers {
		t.Errorf("during the failure: %+v", got)
	}
	if got := p.Place(Observation{Leads: true, Healthy: true}); !got.Claims || got.Defers {
		t.Errorf("after it: %+v", got)
	}
}
