package acceptance

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"muster/runtime/natstest"
	"muster/wire"
)

// This file is the harness for tests of the rollout function. The tests roll agent "web" from
// version 1 to version 2.

const (
	rolloutLimit = 3 * time.Minute // timeout for every wait in a rollout test
	webV1        = `{"state":"up","config":{"v":1}}`
	webV2        = `{"state":"up","config":{"v":2}}`
)

// fakeFleet simulates many hives on one connection. Like real hives, they watch their declarations
// and publish reports. The fleet records every change of agent "web".
type fakeFleet struct {
	t  testing.TB
	nc *nats.Conn
	// behavior returns the error that hive n reports for "web": "" if it is healthy, or silent.
	// changed is true if the hive is declared with version 2, and age is the time since "web" last
	// changed. If behavior is nil, all hives are healthy.
	behavior func(n int, changed bool, age time.Duration) (problem string)

	mu      sync.Mutex
	hives   []fakeHive
	changes []configChange // in the order received
}

// silent is the result of fakeFleet.behavior that makes a hive stop reporting.
const silent = "mute"

// fakeHive is the state of one simulated hive.
type fakeHive struct {
	revision      uint64 // of the latest declaration; 0 before the first
	agents        map[string]wire.Agent
	problem       string    // latest result of fakeFleet.behavior
	features      []string  // optional hive features to report
	configChanged time.Time // when the declaration of "web" last changed
	stableSince   time.Time // when "web" or its problem last changed
	nextReport    time.Time
	otherChanged  time.Time // when a revision last arrived that left "web" unchanged
	changes       int       // number of changes of "web"
}

// configChange records when a hive received a changed declaration of agent "web".
type configChange struct {
	hive int
	at   time.Time
}

func fakeHiveName(n int) string { return fmt.Sprintf("h%05d", n) }

// startFakeFleet declares n hives with version 1 of "web", and waits until they report. They report
// that they have been running it for an hour.
func startFakeFleet(t testing.TB, url string, n int, behavior func(int, bool, time.Duration) string) *fakeFleet {
	t.Helper()
	a := &fakeFleet{t: t, nc: natstest.Connect(t, url), behavior: behavior, hives: make([]fakeHive, n)}
	declareMany(t, a.nc, n)
	js, _ := jetstream.New(a.nc)
	all, err := js.OrderedConsumer(t.Context(), wire.BucketStream(wire.BucketWanted), jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{wire.RecordSubjects(wire.BucketWanted, 1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	subscription, err := all.Consume(a.onDeclaration)
	if err != nil {
		t.Fatal(err)
	}
	var reporting sync.WaitGroup
	t.Cleanup(func() { subscription.Stop(); reporting.Wait() })
	reporting.Go(func() {
		for t.Context().Err() == nil {
			<-time.After(100 * time.Millisecond)
			a.mu.Lock()
			for i := range a.hives {
				a.report(i)
			}
			a.mu.Unlock()
		}
	})
	for i := max(n-64, 0); i < n; i++ {
		natstest.Eventually(t, rolloutLimit, "the hives report", func() bool {
			var s wire.HiveStatus
			a.request("declare.status."+fakeHiveName(i), "").mustDecode(t, &s)
			return !s.Stale || behavior != nil && behavior(i, false, 0) == silent
		})
	}
	return a
}

// declareMany declares version 1 of "web" on the first n hives.
func declareMany(t testing.TB, nc *nats.Conn, n int) {
	var g errgroup.Group
	g.SetLimit(32)
	for i := range n {
		g.Go(func() error {
			_, err := requestOp(nc, "declare.set."+fakeHiveName(i)+".web", webV1)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// onDeclaration applies a revision of a declaration to its hive.
func (a *fakeFleet) onDeclaration(m jetstream.Msg) {
	var n int
	var d wire.Declaration
	meta, _ := m.Metadata()
	if _, err := fmt.Sscanf(wire.SubjectKey(wire.BucketWanted, m.Subject()), "h%05d", &n); err != nil || json.Unmarshal(m.Data(), &d) != nil || d.Agents == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	h, now := &a.hives[n], time.Now()
	if h.revision == 0 {
		h.stableSince = now.Add(-time.Hour)
	} else if h.agents["web"] != d.Agents["web"] {
		h.configChanged, h.stableSince, h.changes = now, now, h.changes+1
		a.changes = append(a.changes, configChange{n, now})
	} else {
		h.otherChanged = now
	}
	h.revision, h.agents, h.nextReport = meta.Sequence.Stream, d.Agents, now
	a.report(n)
}

// report publishes the status report of hive n if one is due. The caller must hold a.mu.
func (a *fakeFleet) report(n int) {
	h, now := &a.hives[n], time.Now()
	if a.behavior != nil {
		if problem := a.behavior(n, h.agents["web"].Config == `{"v":2}`, now.Sub(h.configChanged)); problem != h.problem {
			h.problem, h.stableSince, h.nextReport = problem, now, now
		}
	}
	if h.revision == 0 || h.problem == silent || now.Before(h.nextReport) {
		return
	}
	// Like a real hive, report more often soon after a change.
	h.nextReport = now.Add(min(now.Sub(h.stableSince)/2, now.Sub(h.otherChanged)/2, wire.ReportEvery))
	r := wire.Report{WantedRevision: h.revision, ReportedAt: now, Features: h.features, Agents: map[string]wire.ReportAgent{}}
	for name, agent := range h.agents {
		agentReport := wire.ReportAgent{State: agent.State, ConfigHash: agent.Config.Hash(), Observed: &wire.Observed{Since: &h.stableSince}}
		if name == "web" && agent.State == wire.Up && h.problem != "" {
			agentReport.State, agentReport.Error = wire.StateUnknown, h.problem
		}
		r.Agents[name] = agentReport
	}
	body, _ := json.Marshal(r)
	// a lost report is replaced by the next one
	_ = a.nc.Publish(wire.KeySubject(wire.BucketReported, fakeHiveName(n)), body)
}

// request calls requestOp and fails the test if there is no reply.
func (a *fakeFleet) request(op, body string, headers ...string) parsedReply {
	a.t.Helper()
	got, err := requestOp(a.nc, op, body, headers...)
	if err != nil {
		a.t.Fatal(err)
	}
	return got
}

// requestOp sends a request to "muster."+op. For up to rolloutLimit it retries after a missing
// reply or a retryable error, which a killed replica or a busy machine can cause.
func requestOp(nc *nats.Conn, op, body string, headers ...string) (parsedReply, error) {
	for end := time.Now().Add(rolloutLimit); ; <-time.After(50 * time.Millisecond) {
		got, err := tryRequest(nc, startLimit, "muster."+op, body, append(headers, wire.HeaderTimeout, "20s")...)
		if err == nil && (got.failure == nil || !got.failure.Retryable) || time.Now().After(end) {
			return got, err
		}
	}
}

// rolloutToV2 returns the body of a rollout of version 2, with additional JSON fields.
func rolloutToV2(fields string) string { return `{"agents":{"web":` + webV2 + `},` + fields + `}` }

// startRollout starts rollout "r", which puts version 2 on all hives. fields are additional JSON
// fields of the request.
func (a *fakeFleet) startRollout(fields string) {
	a.t.Helper()
	a.request("rollout.start.r", rolloutToV2(`"all":true,`+fields)).mustDecode(a.t, &wire.RolloutStarted{})
}

// rolloutOp sends an op such as "pause" or "status" for rollout "r", and returns the resulting
// status.
func (a *fakeFleet) rolloutOp(op string) (s wire.RolloutStatus) {
	a.t.Helper()
	a.request("rollout."+op+".r", "").mustDecode(a.t, &s)
	return s
}

// waitStatus polls rollout "r" until matches returns true. It fails the test early if the rollout
// halts or stops waiting for anything, since its status would not change any more.
func (a *fakeFleet) waitStatus(what string, matches func(wire.RolloutStatus) bool) wire.RolloutStatus {
	a.t.Helper()
	for end := time.Now().Add(rolloutLimit); ; <-time.After(100 * time.Millisecond) {
		s := a.rolloutOp("status")
		if matches(s) {
			return s
		}
		if time.Now().After(end) || s.WaitingFor == "" || s.State == wire.RolloutHalted {
			a.t.Fatalf("waiting for %s, the rollout is %+v", what, s)
		}
	}
}

func (a *fakeFleet) waitState(state wire.RolloutStage) wire.RolloutStatus {
	a.t.Helper()
	return a.waitStatus(string(state), func(s wire.RolloutStatus) bool { return s.State == state })
}

// checkVersions checks the declared version of "web" on each hive. want has one digit per hive, or
// "?" to skip a hive whose declaration cannot be read.
func (a *fakeFleet) checkVersions(want string) {
	a.t.Helper()
	got := ""
	for i := range want {
		if want[i] == '?' {
			got += "?"
			continue
		}
		got += strings.Trim(string(a.request("declare.view."+fakeHiveName(i), "").mustSucceed(a.t).Agents["web"].Config), `{"v:}`)
	}
	if got != want {
		a.t.Errorf("the hives are declared as\n%s, want\n%s", got, want)
	}
}

// checkPacing fails the test unless each hive was changed exactly changes times, and no more than
// maxUnhealthy hives were changed within any period of healthyFor (less a 10% margin).
func (a *fakeFleet) checkPacing(changes, maxUnhealthy int, healthyFor time.Duration) {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, h := range a.hives {
		if h.changes != changes {
			a.t.Fatalf("%s was changed %d times, want %d", fakeHiveName(i), h.changes, changes)
		}
	}
	for i, m := range a.changes[maxUnhealthy:] {
		if gap := m.at.Sub(a.changes[i].at); gap < healthyFor*9/10 {
			a.t.Fatalf("%d hives were changed within %s, the last one %s", maxUnhealthy+1, gap, fakeHiveName(m.hive))
		}
	}
}

// startRolloutFixture starts a NATS server, two replicas that serve declare and rollout, and a
// fakeFleet.
func startRolloutFixture(t testing.TB, hives int, behavior func(int, bool, time.Duration) string) (a *fakeFleet, url string, replicas []*program) {
	url = natstest.Start(t).URL()
	replicas = []*program{serveProcess(t, url, "declare", "rollout"), serveProcess(t, url, "declare", "rollout")}
	return startFakeFleet(t, url, hives, behavior), url, replicas
}

// useRollout exercises every NATS permission of the rollout function, on hive h1. The permissions
// test uses it to find permissions that are granted but never needed.
func useRollout(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	a := &fakeFleet{t: t, nc: operator}
	a.request("rollout.start.r", `{"hives":["h1"],"agents":{"rolled":{"state":"up"}},"healthy_for":"1ms"}`, "Muster-Request-Id", "once").mustDecode(t, &wire.RolloutStarted{})
	if s := a.waitState(wire.RolloutDone); s.By == "" {
		t.Errorf("the rollout does not record the user that started it: %+v", s)
	}
	a.request("declare.set.h1.beside", stateBody("up"), wire.HeaderRollout, "r").mustSucceed(t)
	a.rolloutOp("return")
	a.waitState(wire.RolloutReturned)
	var h wire.History
	if a.request("declare.history.h1", "").mustDecode(t, &h); h.Changes[0].Cause != "rollout:r" || h.Changes[1].Cause != "" {
		t.Errorf("only the rollout's own change should have it as its cause: %+v", h.Changes[:2])
	}
	a.request("rollout.cancel.r", "").mustFailWith(t, wire.RolloutState)
	a.request("rollout.remove.r", "").mustDecode(t, &wire.RolloutRemoved{})
	mustRequest(t, reader, "muster.rollout.list", "").mustDecode(t, &wire.Rollouts{})
}
