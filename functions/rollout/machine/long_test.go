package machine

import (
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"muster/internal/testing/tier"
)

func TestExplore_TwoHivesWithMoreDisruptions(t *testing.T) {
	tier.Full(t)
	sample(t, "??", 2)
	sample(t, "?!", 2)
	explore(t, "~~", 2)
}

func TestExplore_ThreeHivesInAnyCondition(t *testing.T) {
	tier.Full(t)
	sample(t, "???", 0)
	explore(t, "?+?", 0)
}

func TestExplore_TwoInheritedHives(t *testing.T) {
	tier.Full(t)
	explore(t, "!+!", 0)
}

// sample is for fleets that have too many states to explore in minutes. It checks random paths through
// them. With SOAK set, it explores them all the same, however long that takes.
func sample(t *testing.T, fleet string, budget int) {
	if os.Getenv("SOAK") != "" {
		explore(t, fleet, budget)
		return
	}

	const paths, length = 30_000, 24
	random := rand.New(rand.NewPCG(1, 1))
	seconds := secondsOf(fleet)
	faults := disruptions(len(fleet))

	for _, start := range worldsOf(fleet) {
		for range paths {
			w, left := start.clone(), budget
			var path []string

			for len(path) < length && w.violated == "" && (w.Moving() || left > 0) {
				next := seconds[0] // all hives are good, without which few paths would get far
				isFault := left > 0 && random.IntN(6) == 0
				switch {
				case isFault:
					next = faults[random.IntN(len(faults))]
					left--
				case random.IntN(2) == 0:
					next = seconds[random.IntN(len(seconds))]
				}

				path = append(path, next.name)
				next.do(w)
				if !isFault {
					w.reconcile(noFault)
				}
			}

			if w.violated != "" {
				t.Fatalf("%s: invariant violated: %s\nplan %+v\n%s\n%+v\n%+v", fleet, w.violated, w.Plan, strings.Join(path, "\n"), w.hives, w.hosts)
			}
		}
	}
}
