package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/internal/testing/tier"
)

// observerSeed returns RAPID_SEED, or a random seed.
func observerSeed(t *testing.T) uint64 {
	seed, err := strconv.ParseUint(os.Getenv("RAPID_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("RAPID_SEED=%d", seed)
	return seed
}

// TestObserver_RandomIncidents mixes faults and commands in an order chosen by RAPID_SEED, and then
// repairs the app with one good version. It makes one short round. SOAK=20m repeats full rounds for that
// long, on four fleets at once.
func TestObserver_RandomIncidents(t *testing.T) {
	tier.Slow(t)
	soak, seed := soakDuration(t), observerSeed(t)
	fleets := []struct{ hives, budget int }{{3, 1}, {3, 1}, {2, 1}, {5, 2}}
	if soak == 0 {
		fleets = fleets[:1]
	}
	var all sync.WaitGroup
	defer all.Wait()
	for n, fleet := range fleets {
		all.Go(func() {
			t.Run(fmt.Sprint("fleet", n+1), func(t *testing.T) {
				end := time.Now().Add(soak)
				r := &randomIncidents{appOperator: startAppOperator(t, fleet.hives, fleet.budget, "v1"), random: rand.New(rand.NewPCG(seed, uint64(n))), full: soak > 0}
				r.backUp()
				for r.round(); time.Now().Before(end); {
					r.round()
				}
			})
		})
	}
}

// randomIncidents is an operator that issues random commands and faults. The seed alone decides
// which.
type randomIncidents struct {
	*appOperator
	random  *rand.Rand
	full    bool   // long waits are allowed
	command func() // the last one, which it may repeat
}

func pickOne[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (r *randomIncidents) round() {
	steps := []string{
		"good version", "odd version", "bad version", "migration", "restart", "roll back", "roll back", "repeat", "repeat", "rotate",
		"back up", "restore", "advice", "advice", "outage", "local fault", "repair host", "kill app", "restart hive", "restart server",
	}
	if r.full {
		steps = append(steps, "power off", "good version", "odd version", "bad version")
	}
	r.random.Shuffle(len(steps), func(a, b int) { steps[a], steps[b] = steps[b], steps[a] })
	if r.full {
		steps = steps[:4+r.random.IntN(12)]
	}
	for _, step := range steps {
		r.step(step, pickOne(r.random, r.hives...))
		if wait := pickOne(r.random, 0, 0, 300*time.Millisecond, time.Second, 3*time.Second, time.Minute, time.Minute); wait < time.Minute {
			r.pause(wait)
		} else if r.full {
			r.await(wait, r.isSettled)
		}
	}
	for _, h := range r.hives {
		r.repairHost(h)
	}
	version := r.nextVersion("")
	r.ship(version, patientRollout)
	r.expectHealthy(version)
	r.command = nil
}

func (r *randomIncidents) nextVersion(fault string) string {
	return strings.TrimSuffix(fmt.Sprintf("v%d-%s", len(r.versions)+1, fault), "-")
}

func (r *randomIncidents) run(command func()) {
	r.command = command
	command()
}

func (r *randomIncidents) shipOneOf(faults ...string) {
	r.ship(r.nextVersion(pickOne(r.random, faults...)), pickOne(r.random, canaryRollout, canaryRollout, haltingRollout, haltingRollout+", on_failure: rollback"))
	r.command = r.apply
}

func (r *randomIncidents) step(step string, h *webHive) {
	r.did("step %q", step)
	switch coin := r.random.IntN(2) == 0; step {
	case "good version":
		r.shipOneOf("")
	case "odd version":
		if r.full {
			r.shipOneOf("flaky", "scribble", "slow")
		} else {
			r.shipOneOf("flaky", "scribble")
		}
	case "bad version":
		r.shipOneOf("crash", "hang")
	case "migration":
		r.shipOneOf("migrate")
	case "restart":
		r.run(r.restart)
	case "roll back":
		flags := pickOne(r.random, nil, nil, []string{"--old-secrets"})
		r.run(func() { r.rollBack(flags...) })
	case "repeat":
		if r.command != nil {
			r.command()
		}
	case "rotate":
		if r.rotate(); coin {
			r.run(r.restart)
		}
	case "back up":
		r.backUp()
	case "restore":
		r.restore()
		if r.setSecret(); coin {
			r.run(r.apply)
		}
	case "advice":
		r.followAdvice()
	case "outage":
		r.outage(coin)
	case "local fault":
		if r.breakAll(h.name); coin {
			r.killApp(h)
		}
	case "repair host":
		r.repairHost(h)
	case "kill app":
		r.killApp(h)
	case "restart hive":
		r.restartHive(h)
	case "power off":
		r.killHive(h)
		r.killApp(h)
	case "restart server":
		r.restartServer(func() {})
	}
}

// outage breaks every version so far, and revives the app with a new one, at once or a while later.
func (r *randomIncidents) outage(late bool) {
	if !slices.ContainsFunc(r.hives, func(h *webHive) bool { return h.process.running() && !fileExists(r.world+"/broken-"+h.name) }) {
		r.repairHost(r.hives[0])
	}
	if r.breakAll(r.versions...); late && r.full {
		r.pause(failedCheckDelay + 2*r.judge.allowance)
		r.readAdvice()
	}
	version := r.nextVersion("")
	r.revive(version, func() { r.ship(version, defaultRollout) })
	r.command = r.apply
}
