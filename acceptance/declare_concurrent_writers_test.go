package acceptance

import (
	"fmt"
	"testing"

	"muster/runtime/natstest"
)

// 64 callers concurrently set their own agents on one hive, through two replicas. All succeed
// within the default deadline, and no change is lost.
func TestWritersOfOneHive(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := connectCaller(t, s.URL(), a, b)
		for round := range 4 {
			want := []string{"up", "paused"}[round%2]
			for i, got := range requestConcurrently(t, nc, 64, func(i int) request {
				var headers []string
				if i%3 == 0 {
					headers = []string{"Muster-Request-Id", fmt.Sprintf("r%d-%d", round, i)}
				}
				return request{[]*replica{a, b}[i%2].subject(fmt.Sprintf("set.h1.agent%d", i)), stateBody(want), headers}
			}) {
				if d := got.mustSucceed(t); !d.Changed || string(d.Agents[fmt.Sprintf("agent%d", i)].State) != want {
					t.Fatalf("round %d, writer %d: %s", round, i, got.raw)
				}
			}
			view := mustRequest(t, nc, a.subject("view.h1"), "").mustSucceed(t)
			for i := range 64 {
				if got := string(view.Agents[fmt.Sprintf("agent%d", i)].State); got != want {
					t.Fatalf("round %d: agent%d is %q, %s was acknowledged", round, i, got, want)
				}
			}
		}
	})
}
