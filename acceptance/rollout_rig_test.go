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

const (
	rolloutLimit = 3 * time.Minute
	webV1        = `{"state":"up","config":{"v":1}}`
	webV2        = `{"state":"up","config":{"v":2}}`
)

// apiary is many hives on one connection. They follow their declarations and report; it notes what a rollout does to them.
type apiary struct {
	t      testing.TB
	nc     *nats.Conn
	nature func(n int, changed bool, age time.Duration) (trouble string) // nil: all is well

	mu    sync.Mutex
	hives []playedHive
	moves []hiveMove
}

// mute is the trouble of a hive that does not report.
const mute = "mute"

type playedHive struct {
	revision             uint64
	agents               map[string]wire.Agent
	trouble              string
	features             []string
	declared, since, due time.Time
	noticed              time.Time // the last change of another agent
	moves                int
}

// hiveMove is another config for agent web, and when the hive heard of it.
type hiveMove struct {
	hive int
	at   time.Time
}

func apiaryName(n int) string { return fmt.Sprintf("h%05d", n) }

// startApiary declares so many hives, which have run version 1 of web for an hour.
func startApiary(t testing.TB, url string, n int, nature func(int, bool, time.Duration) string) *apiary {
	t.Helper()
	a := &apiary{t: t, nc: natstest.Connect(t, url), nature: nature, hives: make([]playedHive, n)}
	declareMany(t, a.nc, n)
	js, _ := jetstream.New(a.nc)
	all, err := js.OrderedConsumer(t.Context(), wire.BucketStream(wire.BucketWanted), jetstream.OrderedConsumerConfig{
		FilterSubjects: []string{wire.RecordSubjects(wire.BucketWanted, 1)},
	})
	if err != nil {
		t.Fatal(err)
	}
	following, err := all.Consume(a.follow)
	if err != nil {
		t.Fatal(err)
	}
	var reporting sync.WaitGroup
	t.Cleanup(func() { following.Stop(); reporting.Wait() })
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
			a.ask("declare.status."+apiaryName(i), "").into(t, &s)
			return !s.Stale || nature != nil && nature(i, false, 0) == mute
		})
	}
	return a
}

func declareMany(t testing.TB, nc *nats.Conn, n int) {
	var g errgroup.Group
	g.SetLimit(32)
	for i := range n {
		g.Go(func() error {
			_, err := insistOn(nc, "declare.set."+apiaryName(i)+".web", webV1)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

func (a *apiary) follow(m jetstream.Msg) {
	var n int
	var d wire.Declaration
	meta, _ := m.Metadata()
	if _, err := fmt.Sscanf(wire.SubjectKey(wire.BucketWanted, m.Subject()), "h%05d", &n); err != nil || json.Unmarshal(m.Data(), &d) != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	h, now := &a.hives[n], time.Now()
	if h.revision == 0 {
		h.since = now.Add(-time.Hour)
	} else if h.agents["web"] != d.Agents["web"] {
		h.declared, h.since, h.moves = now, now, h.moves+1
		a.moves = append(a.moves, hiveMove{n, now})
	} else {
		h.noticed = now
	}
	h.revision, h.agents, h.due = meta.Sequence.Stream, d.Agents, now
	a.report(n)
}

func (a *apiary) report(n int) {
	h, now := &a.hives[n], time.Now()
	if a.nature != nil {
		if trouble := a.nature(n, h.agents["web"].Config == `{"v":2}`, now.Sub(h.declared)); trouble != h.trouble {
			h.trouble, h.since, h.due = trouble, now, now
		}
	}
	if h.revision == 0 || h.trouble == mute || now.Before(h.due) {
		return
	}
	h.due = now.Add(min(now.Sub(h.since)/2, now.Sub(h.noticed)/2, wire.ReportEvery)) // like a real hive, it reports often after a change
	r := wire.Report{WantedRevision: h.revision, ReportedAt: now, Features: h.features, Agents: map[string]wire.ReportAgent{}}
	for name, agent := range h.agents {
		line := wire.ReportAgent{State: agent.State, ConfigHash: agent.Config.Hash(), Observed: &wire.Observed{Since: &h.since}}
		if name == "web" && agent.State == wire.Up {
			line.Error = h.trouble
		}
		r.Agents[name] = line
	}
	body, _ := json.Marshal(r)
	_ = a.nc.Publish(wire.KeySubject(wire.BucketReported, apiaryName(n)), body) // it is repeated
}

func (a *apiary) ask(op, body string, headers ...string) answer {
	a.t.Helper()
	got, err := insistOn(a.nc, op, body, headers...)
	if err != nil {
		a.t.Fatal(err)
	}
	return got
}

// insistOn asks again while a replica was just killed, or the machine is too busy.
func insistOn(nc *nats.Conn, op, body string, headers ...string) (answer, error) {
	for end := time.Now().Add(rolloutLimit); ; <-time.After(50 * time.Millisecond) {
		got, err := try(nc, startLimit, "muster."+op, body, append(headers, wire.HeaderTimeout, "20s")...)
		if err == nil && (got.failure == nil || !got.failure.Retryable) || time.Now().After(end) {
			return got, err
		}
	}
}

func toV2(members string) string { return `{"agents":{"web":` + webV2 + `},` + members + `}` }

// start begins rollout r, of version 2 on all hives.
func (a *apiary) start(members string) {
	a.t.Helper()
	a.ask("rollout.start.r", toV2(`"all":true,`+members)).into(a.t, &wire.RolloutStarted{})
}

func (a *apiary) steer(op string) (s wire.RolloutStatus) {
	a.t.Helper()
	a.ask("rollout."+op+".r", "").into(a.t, &s)
	return s
}

// until polls the status of r.
func (a *apiary) until(what string, is func(wire.RolloutStatus) bool) wire.RolloutStatus {
	a.t.Helper()
	for end := time.Now().Add(rolloutLimit); ; <-time.After(100 * time.Millisecond) {
		s := a.steer("status")
		if is(s) {
			return s
		}
		if time.Now().After(end) || s.WaitingFor == "" || s.State == wire.RolloutHalted {
			a.t.Fatalf("waiting for %s, the rollout is %+v", what, s)
		}
	}
}

func (a *apiary) reaches(state wire.RolloutStage) wire.RolloutStatus {
	a.t.Helper()
	return a.until(string(state), func(s wire.RolloutStatus) bool { return s.State == state })
}

// declared holds the version of web on each hive to a digit; ? is a hive that cannot be viewed.
func (a *apiary) declared(want string) {
	a.t.Helper()
	got := ""
	for i := range want {
		if want[i] == '?' {
			got += "?"
			continue
		}
		got += strings.Trim(string(a.ask("declare.view."+apiaryName(i), "").ok(a.t).Agents["web"].Config), `{"v:}`)
	}
	if got != want {
		a.t.Errorf("the hives are declared as\n%s, want\n%s", got, want)
	}
}

// heldTo fails unless each hive was changed so often, and never while maxOff others were too young to be healthy.
func (a *apiary) heldTo(moves, maxOff int, healthyFor time.Duration) {
	a.t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, h := range a.hives {
		if h.moves != moves {
			a.t.Fatalf("%s was changed %d times, want %d", apiaryName(i), h.moves, moves)
		}
	}
	for i, m := range a.moves[maxOff:] {
		if gap := m.at.Sub(a.moves[i].at); gap < healthyFor*9/10 {
			a.t.Fatalf("%d hives were changed within %s, the last one %s", maxOff+1, gap, apiaryName(m.hive))
		}
	}
}

// rolloutRig is a server, two replicas and hives.
func rolloutRig(t testing.TB, hives int, nature func(int, bool, time.Duration) string) (a *apiary, url string, replicas []*program) {
	url = natstest.Start(t).URL()
	replicas = []*program{serveProcess(t, url, "declare", "rollout"), serveProcess(t, url, "declare", "rollout")}
	return startApiary(t, url, hives, nature), url, replicas
}

// useRollout has a rollout do all that it is permitted, on hive h1.
func useRollout(t *testing.T, operator, reader *nats.Conn) {
	t.Helper()
	a := &apiary{t: t, nc: operator}
	a.ask("rollout.start.r", `{"hives":["h1"],"agents":{"rolled":{"state":"up"}},"healthy_for":"1ms"}`, "Muster-Request-Id", "once").into(t, &wire.RolloutStarted{})
	if s := a.reaches(wire.RolloutDone); s.By == "" {
		t.Errorf("nobody has started %+v", s)
	}
	a.ask("declare.set.h1.beside", state("up"), wire.HeaderRollout, "r").ok(t)
	a.steer("return")
	a.reaches(wire.RolloutReturned)
	var h wire.History
	if a.ask("declare.history.h1", "").into(t, &h); h.Changes[0].Cause != "rollout:r" || h.Changes[1].Cause != "" {
		t.Errorf("only the rollout's changes have it as their cause: %+v", h.Changes[:2])
	}
	a.ask("rollout.cancel.r", "").refused(t, wire.RolloutState)
	a.ask("rollout.remove.r", "").into(t, &wire.RolloutRemoved{})
	ask(t, reader, "muster.rollout.list", "").into(t, &wire.Rollouts{})
}
