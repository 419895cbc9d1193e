package holder

import (
	"testing"

	"muster/internal/steer"
)

func TestHolder_FollowsTheBucketsLeader(t *testing.T) {
	w := &simulation{lose: func() bool { return false }}
	for range 3 {
		w.start()
	}
	w.run(convergeTime)

	// A successor has more shares than a replica that starts later.
	for i, r := range w.replicas {
		if r.holds {
			w.stop(i, false)
			break
		}
	}
	w.run(convergeTime)
	w.start()

	// The other replicas have no placement, like those of an earlier release.
	for _, leader := range []int{2, 0, 1} {
		for i, r := range w.replicas {
			r.Replica = r.Placed(steer.Placement{Leads: i == leader})
		}
		w.run(holderTimeout / 2)

		for range convergeTime / step {
			w.step()
			if problem := w.checkConverged(); problem != "" || !w.replicas[leader].holds {
				t.Fatalf("replica %d is not the only holder: %s", leader, problem)
			}
		}
	}

	// During a deployment, the leading node has two replicas.
	w.replicas[0].Replica = w.replicas[0].Placed(steer.Placement{Leads: true})
	w.run(convergeTime)
	if problem := w.checkConverged(); problem != "" {
		t.Error(problem)
	}
}

func TestHolder_AloneHelpsAtOnceUnlessItDefers(t *testing.T) {
	for _, p := range []steer.Placement{{}, {Leads: true}, {Defers: true}} {
		_, do := New("a", 0).Placed(p).Tick(0)
		if do.Helps == p.Defers || do.Shares != 0 {
			t.Errorf("%+v gives %+v", p, do)
		}
	}
}
