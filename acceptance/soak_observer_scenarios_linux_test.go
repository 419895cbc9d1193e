package acceptance

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Deadlines of rollouts that are expected to fail, and of those that must succeed.
const shortDeadline, longDeadline = "5s", "2m"

// rollOut rolls a version out to all hives, with a failure budget of one, and waits for the result.
func (f *webFleet) rollOut(version, deadline, onFailure string) wire.RolloutStatus {
	f.t.Helper()
	f.request("rollout.start."+version, fmt.Sprintf(`{"all":true,"agents":{"web":%s},"steps":[1,"100%%"],"healthy_for":"2s","deadline":%q,"on_failure":%q}`,
		f.agent(version), deadline, onFailure)).mustSucceed(f.t)
	return f.waitRollout(version)
}

// finishWith rolls out a good version and checks that every hive serves it and is a backend.
func (o *observer) finishWith(version string) {
	o.t.Helper()
	if s := o.rollOut(version, longDeadline, wire.OnFailureHalt); s.State != wire.RolloutDone || s.Failed+s.LeftAlone != 0 {
		o.t.Fatalf("rollout %s should succeed: %+v", version, s)
	}
	for _, h := range o.hives {
		h.waitServing(version)
		natstest.Eventually(o.t, startLimit, h.name+" is a backend", func() bool {
			return strings.Contains(string(o.request("resolve.lookup.web", "").raw), fmt.Sprint(h.address, ":", o.port))
		})
	}
	o.waitFindings()
}

// TestObserver_RandomChanges makes changes in an order chosen by RAPID_SEED, and then repairs the fleet
// with one rollout. It makes one short round; SOAK=1h repeats full rounds for an hour.
func TestObserver_RandomChanges(t *testing.T) {
	tier.Slow(t)
	soak, seed := soakDuration(t), observerSeed(t)
	r := &randomChanges{observer: startObserver(t, 3), random: rand.New(rand.NewPCG(seed, 0)), versions: 1}
	for end, round := time.Now().Add(soak), 0; !t.Failed() && (round == 0 || time.Now().Before(end)); round++ {
		for _, kind := range r.plan(soak > 0) {
			r.change(kind)
		}
		if soak == 0 {
			r.replaceBadVersions()
		}
		r.repair()
	}
}

// plan returns the changes of one round. A full round has every kind, in any order. A short one has
// only one version that fails on its own, and kills hives last, because each rollout that follows
// would wait until the dead hive counts as silent.
func (r *randomChanges) plan(full bool) []string {
	kinds := []string{"good", "roll back", "edit", "stop app", "kill app", "restart hives"}
	bad, fatal := []string{"typo", "crash", "hang"}, []string{"kill-hive", "kill host"}
	if full {
		kinds, fatal = slices.Concat(kinds, bad, fatal), nil
	} else {
		kinds = append(kinds, bad[r.random.IntN(len(bad))])
	}
	r.random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	return append(kinds, fatal...)
}

// randomChanges is an operator who makes good and bad changes.
type randomChanges struct {
	*observer
	random   *rand.Rand
	versions int
	rollouts []string // of this round
}

func (r *randomChanges) nextVersion(kind string) string {
	r.versions++
	return strings.TrimSuffix(fmt.Sprintf("v%d-%s", r.versions, kind), "-good")
}

func (r *randomChanges) change(kind string) {
	h, choice := r.hives[r.random.IntN(len(r.hives))], r.random.IntN(60)
	r.t.Logf("%s step %q, hive %s", time.Now().Format(time.TimeOnly), kind, h.name)
	switch kind {
	case "roll back":
		if len(r.rollouts) == 0 {
			r.change("good")
		}
		name := r.rollouts[choice%len(r.rollouts)]
		if a := r.request("rollout.return."+name, ""); a.failure != nil {
			a.mustFailWith(r.t, wire.RolloutState) // a later rollout has superseded it
		}
		r.waitRollout(name)
	case "edit":
		r.request("declare.set."+h.name+".web", r.agent(r.nextVersion([]string{"good", "good", "typo", "hang"}[choice%4]))).mustSucceed(r.t)
	case "stop app":
		r.request("declare.set."+h.name+".web", stateBody("offline")).mustSucceed(r.t)
	case "kill app":
		r.disturb(h, h.killApps)
	case "kill host":
		r.disturb(h, func() { h.kill(); h.killApps() })
	case "restart hives":
		for _, h := range r.hives {
			r.disturb(h, func() { h.kill(); h.start() })
		}
	default:
		version := r.nextVersion(kind)
		r.rollouts = append(r.rollouts, version)
		s := r.rollOut(version, shortDeadline, []string{wire.OnFailureHalt, wire.OnFailureHalt, wire.OnFailureReturn}[choice%3])
		if kind != "good" && (s.State == wire.RolloutDone || s.Done > 0) {
			r.t.Errorf("a bad version passed the health gate: %+v", s)
		}
	}
	r.catchUp()
}

// replaceBadVersions declares a good version on hives with a bad one that predates the last rollout.
// The repair would reach such a hive only after its whole deadline.
func (r *randomChanges) replaceBadVersions() {
	for _, h := range r.hives {
		if fault := faultOf(r.snapshot(h).version); fault != "" && fault != "kill-hive" {
			r.request("declare.set."+h.name+".web", r.agent(r.nextVersion("good"))).mustSucceed(r.t)
		}
	}
	r.catchUp()
}

// repair restarts dead hives and rolls out a good version.
func (r *randomChanges) repair() {
	for _, h := range r.hives {
		r.disturb(h, func() {
			h.kill()
			h.start()
			_ = os.Remove(r.pidDir + "/" + h.name) // a pending kill-hive version must not kill it again
		})
	}
	r.finishWith(r.nextVersion("good"))
	r.catchUp()
	r.rollouts = nil
	for _, h := range r.hives {
		h.writePID()
	}
}

func (h *webHive) kill() {
	h.process.signal(syscall.SIGKILL)
	<-h.process.exited
}
