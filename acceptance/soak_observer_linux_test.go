package acceptance

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/agentconfig"
	"muster/runtime/natstest"
	"muster/wire"
)

// The documented delays (docs/hives.md) within which a hive's status must show a failure of its app
// or of the hive process itself.
const (
	agentFailureDelay = webCheckEvery + webCheckTimeout + time.Second
	hiveFailureDelay  = wire.ReportStale
)

// delayAllowance returns the margin added to those delays. It is small only in a soak run ($SOAK is
// set), which has the machine to itself.
func delayAllowance() time.Duration {
	if os.Getenv("SOAK") != "" {
		return 3 * time.Second
	}
	return startLimit
}

// observer compares the status that Muster reports for a webFleet with the process table and with
// HTTP responses. It fails the test if either rule is broken:
//
//   - A hive that is reported in sync runs its declared version. The status may lag only after the
//     app or the hive has failed.
//   - No rollout updates a healthy hive while its failure budget, which is one hive, is used up.
type observer struct {
	*webFleet
	replicas []*program

	mu       sync.Mutex
	observed map[string]*observedHive
	verified int // number of "in sync" replies that proved correct
}

// observedHive is the observer's record of one hive.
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
	o.replicas = []*program{serveProcess(t, o.url), serveProcess(t, o.url)}
	for _, h := range o.hives {
		o.observed[h.name] = &observedHive{}
		o.disturb(h, h.start)
		o.request("declare.set."+h.name+".web", o.agent("v1")).mustSucceed(t)
	}
	js, _ := jetstream.New(o.nc)
	consumer, err := js.OrderedConsumer(t.Context(), wire.BucketStream(wire.BucketWanted), jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{wire.RecordSubjects(wire.BucketWanted, 1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	declarations, err := consumer.Consume(o.onDeclaration)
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
		revision := o.request("declare.view."+h.name, "").mustSucceed(o.t).Revision
		natstest.Eventually(o.t, startLimit, "the observer catches up", func() bool { return o.snapshot(h).revision >= revision })
	}
}

var versionVariable = regexp.MustCompile(`"VERSION":"([^"]+)"`)

// onDeclaration handles one revision of a hive's declaration, and checks the failure budget.
func (o *observer) onDeclaration(m jetstream.Msg) {
	var d wire.Declaration
	if err := json.Unmarshal(m.Data(), &d); err != nil {
		o.t.Errorf("%s: %v", m.Subject(), err)
		return
	}
	name, version := wire.SubjectKey(wire.BucketWanted, m.Subject()), ""
	if web := d.Agents["web"]; web.State == wire.Up {
		version = versionVariable.FindStringSubmatch(string(web.Config))[1]
	}
	// Rollouts are named after their version, so this excludes rollbacks and direct changes.
	stamp, _ := agentconfig.StampOf(d.Agents["web"].Config)
	cause := m.Headers().Get(wire.HeaderCECausationID)
	forward := cause == wire.ByRollout+version || cause == fmt.Sprint(wire.ByRollout, "app-web-v", stamp.Version)
	meta, _ := m.Metadata()

	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.observed[name]
	if forward && s.healthy {
		i := slices.IndexFunc(o.hives, func(h *webHive) bool {
			other := o.observed[h.name]
			return other.usesBudget && (faultOf(other.version) != "" || h.checkRunning(other.version) != nil)
		})
		if i >= 0 {
			o.t.Errorf("rollout %s changed healthy hive %s while %s was unhealthy with %s",
				version, name, o.hives[i].name, o.observed[o.hives[i].name].version)
		}
	}
	o.t.Logf("%s is declared %q by %q", name, version, cause)
	s.usesBudget = forward && (s.healthy || s.usesBudget)
	s.revision, s.version, s.healthy = meta.Sequence.Stream, version, false
}

// watch polls one hive's status until the test ends, and verifies every "in sync" reply.
func (o *observer) watch(h *webHive) {
	var wrongSince time.Time // start of the current run of incorrect "in sync" replies
	for ; o.t.Context().Err() == nil; <-time.After(200 * time.Millisecond) {
		before, sent := o.snapshot(h), time.Now()
		inSync := o.inSync(h, before.revision)
		mismatch := h.checkRunning(before.version)
		if mismatch == nil {
			o.confirm(h, before, inSync)
		}
		// The second request rules out a change that was made during the probe.
		if mismatch == nil || !inSync || !o.inSync(h, before.revision) {
			wrongSince = time.Time{}
			continue
		}
		if wrongSince.IsZero() {
			wrongSince = sent
		}
		if wrong := sent.Sub(wrongSince); wrong >= o.snapshot(h).tolerance(wrongSince) && o.t.Context().Err() == nil {
			o.t.Errorf("wrongly in sync for %s at revision %d: %v", wrong, before.revision, mismatch)
			return
		}
	}
}

// inSync reports whether Muster shows the hive as in sync with the given revision.
func (o *observer) inSync(h *webHive, revision uint64) bool {
	var s wire.HiveStatus
	a, err := tryRequest(o.nc, startLimit, "muster.declare.status."+h.name, "")
	return err == nil && a.failure == nil && json.Unmarshal(a.raw, &s) == nil && s.InSync && s.Revision == revision
}

// confirm records that the hive ran its declared version. It marks the hive healthy only if the
// record still equals before, the snapshot taken before the probe.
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

// tolerance returns how long the hive may incorrectly be reported in sync, counted from wrongSince.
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
