//go:build faults

package acceptance

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// The delays from docs/hives.md after which status must show a failure.
const (
	agentFailureDelay = webCheckEvery + webCheckTimeout + time.Second
	hiveFailureDelay  = wire.ReportStale
)

// delayAllowance is added to those delays. Only a soak, which has the machine to itself, keeps close
// to them.
func delayAllowance() time.Duration {
	if os.Getenv("SOAK") != "" {
		return 3 * time.Second
	}
	return startLimit
}

// observer compares what Muster says about a webFleet with the process table and with HTTP
// responses. It fails the test if either rule is broken:
//
//   - A hive that is called in sync runs its declared version. A delay is tolerated only after the
//     app or the hive has failed.
//   - No rollout moves a healthy hive forward while the failure budget of one hive is used up.
type observer struct {
	*webFleet

	mu       sync.Mutex
	observed map[string]*observedHive
	verified int // "in sync" answers that were confirmed
}

// observedHive is what the observer knows about one hive.
type observedHive struct {
	revision   uint64    // of the latest declaration
	version    string    // declared; "" while the agent is offline
	healthy    bool      // a good version was seen running, and nothing has changed since
	usesBudget bool      // a rollout changed the hive, and it has not been healthy since
	disturbed  time.Time // when the test last killed the app or the hive
	process    *program
}

// startObserver starts two replicas and hives that serve v1, and observes them until the test ends.
func startObserver(t *testing.T, hives int) *observer {
	o := &observer{webFleet: newWebFleet(t, natstest.Start(t).URL(), hives), observed: map[string]*observedHive{}}
	serveProcess(t, o.url)
	serveProcess(t, o.url)
	for _, h := range o.hives {
		o.observed[h.name] = &observedHive{}
		o.disturb(h, h.start)
		o.ask("declare.set."+h.name+".web", o.agent("v1")).ok(t)
	}
	js, _ := jetstream.New(o.nc)
	consumer, err := js.OrderedConsumer(t.Context(), wire.BucketStream(wire.BucketWanted), jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{wire.RecordSubjects(wire.BucketWanted, 1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	declarations, err := consumer.Consume(o.declared)
	if err != nil {
		t.Fatal(err)
	}
	var watchers sync.WaitGroup
	t.Cleanup(func() {
		declarations.Stop()
		watchers.Wait()
		if t.Logf(`confirmed %d "in sync" answers`, o.verified); o.verified == 0 {
			t.Error("the observer saw no hive in sync")
		}
	})
	for _, h := range o.hives {
		watchers.Go(func() { o.watch(h) })
		h.waitServing("v1")
	}
	return o
}

func (o *observer) snapshot(h *webHive) observedHive {
	o.mu.Lock()
	defer o.mu.Unlock()
	return *o.observed[h.name]
}

// disturb runs an action that kills or starts one of the hive's processes.
func (o *observer) disturb(h *webHive, action func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	action()
	s := o.observed[h.name]
	s.healthy, s.disturbed, s.process = false, time.Now(), h.process
}

// catchUp waits until the observer has processed every declaration written so far.
func (o *observer) catchUp() {
	for _, h := range o.hives {
		revision := o.ask("declare.view."+h.name, "").ok(o.t).Revision
		natstest.Eventually(o.t, startLimit, "the observer catches up", func() bool { return o.snapshot(h).revision >= revision })
	}
}

var versionVariable = regexp.MustCompile(`"VERSION":"([^"]+)"`)

// declared handles one revision of a declaration, and checks the failure budget.
func (o *observer) declared(m jetstream.Msg) {
	var d wire.Declaration
	if err := json.Unmarshal(m.Data(), &d); err != nil {
		o.t.Errorf("%s: %v", m.Subject(), err)
		return
	}
	name, version := wire.SubjectKey(wire.BucketWanted, m.Subject()), ""
	if web := d.Agents["web"]; web.State == wire.Up {
		version = versionVariable.FindStringSubmatch(string(web.Config))[1]
	}
	forward := m.Headers().Get(wire.HeaderCECausationID) == wire.ByRollout+version // a rollout is named after its version
	meta, _ := m.Metadata()

	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.observed[name]
	if forward && s.healthy {
		i := slices.IndexFunc(o.hives, func(h *webHive) bool {
			other := o.observed[h.name]
			return other.usesBudget && (faultOf(other.version) != "" || h.runs(other.version) != nil)
		})
		if i >= 0 {
			o.t.Errorf("rollout %s changed healthy hive %s while %s was unhealthy with %s",
				version, name, o.hives[i].name, o.observed[o.hives[i].name].version)
		}
	}
	o.t.Logf("%s is declared %q by %q", name, version, m.Headers().Get(wire.HeaderCECausationID))
	s.usesBudget = forward && (s.healthy || s.usesBudget)
	s.revision, s.version, s.healthy = meta.Sequence.Stream, version, false
}

// watch checks every "in sync" answer for one hive.
func (o *observer) watch(h *webHive) {
	var wrongSince time.Time // since when the hive has been wrongly called in sync
	for ; o.t.Context().Err() == nil; <-time.After(200 * time.Millisecond) {
		before, asked := o.snapshot(h), time.Now()
		inSync := o.inSync(h, before.revision)
		mismatch := h.runs(before.version)
		if mismatch == nil {
			o.confirm(h, before, inSync)
		}
		// The second request rules out a change that was made during the probe.
		if mismatch == nil || !inSync || !o.inSync(h, before.revision) {
			wrongSince = time.Time{}
			continue
		}
		if wrongSince.IsZero() {
			wrongSince = asked
		}
		if wrong := asked.Sub(wrongSince); wrong >= o.snapshot(h).tolerance(wrongSince) && o.t.Context().Err() == nil {
			o.t.Errorf("wrongly in sync for %s at revision %d: %v", wrong, before.revision, mismatch)
			return
		}
	}
}

func (o *observer) inSync(h *webHive, revision uint64) bool {
	var s wire.HiveStatus
	a, err := try(o.nc, startLimit, "muster.declare.status."+h.name, "")
	return err == nil && a.failure == nil && json.Unmarshal(a.raw, &s) == nil && s.InSync && s.Revision == revision
}

// confirm records that the hive ran its declared version.
func (o *observer) confirm(h *webHive, before observedHive, inSync bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if inSync {
		o.verified++
	}
	if s := o.observed[h.name]; *s == before && s.version != "" && faultOf(s.version) == "" && s.process.running() {
		s.healthy, s.usesBudget = true, false
	}
}

// tolerance is how long the hive may wrongly be called in sync, counted from wrongSince.
func (s observedHive) tolerance(wrongSince time.Time) time.Duration {
	fault := faultOf(s.version)
	switch {
	case !s.process.running(), wrongSince.Sub(s.disturbed) < 2*agentFailureDelay:
		return hiveFailureDelay + delayAllowance()
	case fault != "" && fault != "typo":
		return agentFailureDelay + delayAllowance()
	}
	return 0
}
