package acceptance

import (
	"fmt"
	"testing"

	"muster/runtime/natstest"
)

// 64 callers each set an agent of their own on one hive at once, through two replicas. All succeed, within the default
// deadline, and none is lost.
func TestWritersOfOneHive(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := pair(t, s.URL(), s.URL())
		nc := callerOf(t, s.URL(), a, b)
		for round := range 4 {
			want := []string{"up", "paused"}[round%2]
			for i, got := range together(t, nc, 64, func(i int) request {
				var headers []string
				if i%3 == 0 {
					headers = []string{"Muster-Request-Id", fmt.Sprintf("r%d-%d", round, i)}
				}
				return request{[]*replica{a, b}[i%2].subject(fmt.Sprintf("set.h1.agent%d", i)), state(want), headers}
			}) {
				if d := got.ok(t); !d.Changed || string(d.Agents[fmt.Sprintf("agent%d", i)].State) != want {
					t.Fatalf("round %d, writer %d: %s", round, i, got.raw)
				}
			}
			view := ask(t, nc, a.subject("view.h1"), "").ok(t)
			for i := range 64 {
				if got := string(view.Agents[fmt.Sprintf("agent%d", i)].State); got != want {
					t.Fatalf("round %d: agent%d is %q, %s was acknowledged", round, i, got, want)
				}
			}
		}
	})
}
