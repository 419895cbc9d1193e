package board

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/glance"
	"muster/internal/ctxtime"
	"muster/internal/network"
	"muster/runtime/natstest"
	"muster/wire"
)

// fixture is a board whose requests get prepared replies.
type fixture struct {
	t     *testing.T
	board *Board

	mu               sync.Mutex
	replies          map[string]any // a reply or an error, by subject without "muster."
	requests         []string       // each is a subject and its body
	outage           *glance.Staleness
	delay            time.Duration
	active, mostBusy int // requests in flight, now and at most
}

// withBoard runs test in fake time, with a board on which all objects exist and hold text.
func withBoard(t *testing.T, text string, test func(*testing.T, *fixture)) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := &fixture{t: t, replies: repliesWithText(text)}
		var err error
		if f.board, err = listen("127.0.0.1:0", []string{"board.example", "fd00:0::1"}, func(context.Context) glance.Summary { return summaryWithText(text) }, f); err != nil {
			t.Fatal(err)
		}
		defer f.board.Close()
		test(t, f)
	})
}

// objectPaths are the pages that repliesWithText can serve.
var objectPaths = []string{
	"/hives", "/hives/h1", "/apps", "/apps/web", "/rollouts", "/rollouts/web-2", "/racks", "/racks/r1", "/services", "/services/api",
	"/functions", "/functions/shop",
}

func repliesWithText(text string) map[string]any {
	quoted, _ := json.Marshal(text)
	config := wire.Config(`{"env":{"A":` + string(quoted) + `}}`)
	sled := wire.Baseboard{PartNumber: "p", SerialNumber: "1"}
	problems := []wire.RolloutHive{{Hive: "h1", Why: "failed", Error: text}}
	app := wire.AppLine{App: "web", State: wire.AppUpdating, Version: 2, Good: 1, Hives: 3, Healthy: 2, Owner: text, Message: text}
	shop := wire.CustomFunction{Function: "shop", Replicas: 1, Versions: []string{text}, Bytes: 1 << 20, MaxBytes: 1 << 30, Problems: []string{text}}
	timer := wire.FunctionTimer{Due: time.Now(), Key: text, Op: text, Schedule: text}
	return map[string]any{
		"registry.list": wire.CustomFunctions{Functions: []wire.CustomFunction{shop}},
		"registry.status.shop": wire.FunctionStatus{
			CustomFunction: shop, State: wire.FunctionUnhealthy, WaitingEffects: 17, Schedules: []wire.FunctionTimer{timer}, See: "muster status",
		},
		"registry.timers.shop": wire.FunctionTimers{Function: "shop", Waiting: 3, Complete: true, Timers: []wire.FunctionTimer{timer}},
		"registry.history.shop": wire.FunctionHistory{Next: 1, Changes: []wire.RecordChange{
			{Time: time.Now(), Key: text, By: text, Record: []byte(`{"note":` + string(quoted) + `}`)},
		}},

		"declare.search": wire.HivesFound{Total: 1, Hives: []wire.HiveFound{{Hive: "h1", State: wire.HiveOff, Labels: map[string]string{"role": "web"}, Error: text}}},
		"declare.status.h1": wire.HiveStatus{Hive: "h1", Revision: 7, AgeMS: new(int64), Problem: text, Agents: map[string]wire.AgentStatus{
			"web": {Wanted: wire.Up, Reported: wire.Offline, Error: text, Warning: text, Observed: &wire.Observed{Restarts: 42}},
		}},
		"declare.view.h1": wire.Declaration{Agents: map[string]wire.Agent{"web": {Config: config}}},
		"declare.history.h1": wire.History{Changes: []wire.HistoryLine{
			{Revision: 7, Time: time.Now(), By: "rollout:web-2", Agents: map[string]wire.AgentChange{
				"web": {From: &wire.Agent{State: wire.Paused, Config: `{"env":{"A":"1"}}`}, To: &wire.Agent{State: wire.Up, Config: config}},
			}},
			{Revision: 3, Time: time.Now(), By: "rollout:" + text, Agents: map[string]wire.AgentChange{"web": {To: &wire.Agent{State: wire.Paused}}}},
		}},
		"app.list": wire.Apps{Apps: []wire.AppLine{app}},
		"app.status.web": wire.AppStatus{
			AppLine: app, Select: map[string]string{"role": "web"}, Rollout: "web-2", Failures: problems,
			Versions: []wire.AppVersion{{Version: 2, State: "new", By: text, Config: config}},
			Agents:   []wire.AppAgent{{Hive: "h1", State: wire.AppHiveUnhealthy, Version: 2, Detail: text}},
			Changes:  []wire.AppChange{{Time: time.Now(), By: text, Change: text}},
			Runs:     []wire.AppRun{{Run: 1, Kind: wire.RunRelease, State: wire.RunFailed, Hive: "h1", Created: time.Now(), Detail: text}},
		},
		"rollout.list": wire.Rollouts{Rollouts: []wire.RolloutLine{{Rollout: "web-2", State: wire.RolloutStage(text), Done: 1, Hives: 3}}},
		"rollout.status.web-2": wire.RolloutStatus{
			State: wire.RolloutHalted, By: "app:web", Hives: 3, RolloutCounts: wire.RolloutCounts{Done: 1, Failed: 1}, WaitingFor: text, Message: text, Worst: problems,
		},
		"join.racks": wire.Racks{Racks: []wire.RackLine{{Rack: "r1"}}},
		"join.status.r1": wire.RackStatus{
			Rack: "r1", State: "trust_quorum_preparing", AckedPrepares: []wire.Baseboard{{PartNumber: "p", SerialNumber: "2"}},
			Missing: []wire.Baseboard{sled}, Problems: []wire.SledProblem{{Baseboard: sled, Problem: text}},
		},
		"resolve.services":   wire.Services{Services: []wire.ServiceLine{{Service: "api", Source: text, Status: wire.StatusFresh, Backends: 1}}},
		"resolve.lookup.api": wire.Answer{Status: wire.StatusStale, Source: wire.SourceDNS, Reason: text, Backends: []wire.Backend{{Name: text, Address: text}}},
	}
}

func (f *fixture) Call(ctx context.Context, function, op string, body, reply any, ids ...string) error {
	subject := strings.TrimPrefix(wire.Subject(function, op, ids...), "muster.")
	encoded, _ := json.Marshal(body, json.Deterministic(true))
	f.mu.Lock()
	f.requests = append(f.requests, subject+" "+string(encoded))
	prepared, outage, delay := f.replies[subject], f.outage, f.delay
	f.active++
	f.mostBusy = max(f.mostBusy, f.active)
	f.mu.Unlock()
	defer f.change(func() { f.active-- })
	if delay > 0 && !ctxtime.Sleep(ctx, delay) || prepared == nil || outage != nil {
		return wire.ErrSilent
	}
	if err, ok := prepared.(error); ok {
		return err
	}
	data, err := json.Marshal(prepared)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, reply)
}

func (f *fixture) Outage(context.Context) (outage *glance.Staleness) {
	f.change(func() {
		if f.outage != nil {
			outage = new(*f.outage)
		}
	})
	return outage
}

// change calls do with the fixture locked.
func (f *fixture) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// reply prepares a reply, and waits until the board's cached pages have expired.
func (f *fixture) reply(subject string, reply any) {
	f.change(func() { f.replies[subject] = reply })
	time.Sleep(glance.PollInterval)
}

// takeRequests returns the requests since its last call.
func (f *fixture) takeRequests() (requests []string) {
	f.change(func() { requests, f.requests = f.requests, nil })
	return requests
}

func (f *fixture) get(path string) (*http.Response, error) {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: network.Dial}}
	return client.Get(f.board.URL + path)
}

// expect fetches a page and checks its status. The page must contain each of texts, except for those
// that start with "!", whose remainder it must not contain.
func (f *fixture) expect(path string, status int, texts ...string) {
	f.t.Helper()
	r, err := f.get(path)
	if err != nil {
		f.t.Error(err)
		return
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	if r.StatusCode != status {
		f.t.Errorf("%s: status %d, want %d:\n%s", path, r.StatusCode, status, body)
	}
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); strings.Contains(string(body), text) == absent {
			f.t.Errorf("%s: contains %q is %t:\n%s", path, text, absent, body)
		}
	}
}
