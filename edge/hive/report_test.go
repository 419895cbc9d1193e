package hive

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// Down to the size of the declaration, a report has every state, and as much of each error as fits.
func TestEncode_FitsItsLimit(t *testing.T) {
	report := func() wire.Report {
		return wire.Report{WantedRevision: 7, ReportedAt: start, Agents: map[string]wire.ReportAgent{
			"a": {State: wire.Up}, "b": {State: wire.StateUnknown, Error: "exit status 1: " + strings.Repeat("é", 50)},
			"c": {State: wire.StateUnknown, Error: "exit status 3"},
		}}
	}
	whole, err := encodeReport(report(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	least := len(`{"wanted_revision":7,"reported_at":"2026-01-02T03:04:05Z","agents":{"a":{"state":"up"},"b":{"state":"unknown"},"c":{"state":"unknown"}}}`)
	for limit := least - 1; limit <= len(whole); limit++ {
		body, err := encodeReport(report(), limit)
		if err != nil {
			t.Fatal(err)
		}
		if len(body) > max(limit, least) || limit == len(whole) && string(body) != string(whole) {
			t.Errorf("limit %d: %d bytes, %s", limit, len(body), body)
		}
		var got wire.Report
		if err := json.Unmarshal(body, &got); err != nil {
			t.Fatalf("limit %d: %s: %v", limit, body, err)
		}
		want := report()
		for name, a := range want.Agents {
			begin := strings.TrimSuffix(got.Agents[name].Error, "…")
			if !strings.HasPrefix(a.Error, begin) {
				t.Errorf("limit %d: the error of %s is %q", limit, name, begin)
			}
			a.Error = got.Agents[name].Error
			want.Agents[name] = a
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("limit %d: want -, got +\n%s", limit, d)
		}
	}
}

func TestEncode_DropsObservationsBeforeErrors(t *testing.T) {
	r := wire.Report{WantedRevision: 1, ReportedAt: start, Agents: map[string]wire.ReportAgent{}}
	at := start.Add(time.Millisecond)
	for i := range 5000 {
		r.Agents[fmt.Sprintf("a%04d", i)] = wire.ReportAgent{State: wire.Up, Observed: &wire.Observed{Since: &at, ObservedAt: &at}}
	}
	if body, err := encodeReport(r, 1<<20); err != nil || strings.Count(string(body), `"up"`) != 5000 || strings.Count(string(body), `"since":"`) != 5000 {
		t.Errorf("%v, %.300s", err, body)
	}
	r.Agents["a0000"] = wire.ReportAgent{State: wire.Up, Error: "whole", ConfigHash: "hash"}
	if body, err := encodeReport(r, 200_000); err != nil || len(body) > 200_000 || !strings.Contains(string(body), `"error":"whole","config_hash":"hash"`) {
		t.Errorf("with little room: %v, %.300s", err, body)
	}
}

// startHive starts hive h1 with its own connection, and stops it at the end of the test.
func startHive(t *testing.T, url, command string, log io.Writer) {
	t.Helper()
	bus, err := runtime.Connect(runtime.Options{Name: t.Name(), Dial: runtime.URL(url), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		Run(ctx, Config{Name: "h1", OnChange: command, Bus: bus, Log: slog.New(slog.NewTextHandler(log, nil))})
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
		if err := bus.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
}

// numbered returns a declaration with the given number of agents.
func numbered(agents int) []byte {
	var names strings.Builder
	for i := range agents {
		fmt.Fprintf(&names, "a%04d:up ", i)
	}
	return declared(names.String())
}

// last returns the last stored report, or an empty report if there is none.
func (b buckets) last() (r wire.Report) {
	e, err := b.reported.Get(context.Background(), "h1")
	if err != nil {
		return r
	}
	if err := json.Unmarshal(e.Value(), &r); err != nil {
		b.t.Fatalf("report %s: %v", e.Value(), err)
	}
	return r
}

// Every failure is reported, although the commands' output together exceeds the maximum payload.
func TestHive_ShortensErrorsToFitTheReport(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.MaxPayload(64<<10))
		b := openBuckets(t, node.URL())
		const agents = 300
		revision := b.declare("h1", numbered(agents))
		startHive(t, node.URL(), "printf '%0300d' 0 >&2; exit 1", io.Discard)
		natstest.Eventually(t, limit, "every agent's failure is reported", func() bool {
			r := b.last()
			maps.DeleteFunc(r.Agents, func(_ string, a wire.ReportAgent) bool {
				return a.State != wire.StateUnknown || !strings.HasPrefix(a.Error, "exit status 1: 000")
			})
			return len(r.Agents) == agents && r.WantedRevision == revision
		})
	})
}

// A declaration written by hand may hold more agents than a report can.
func TestHive_ReportsWithoutAgentsThatDoNotFit(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.MaxPayload(64<<10))
		b := openBuckets(t, node.URL())
		revision := b.declare("h1", numbered(2500))
		logs := &logBuffer{}
		startHive(t, node.URL(), "", logs)
		natstest.Eventually(t, limit, "the report is stored without agents, and that is logged", func() bool {
			r := b.last()
			return r.WantedRevision == revision && len(r.Agents) == 0 && strings.Contains(logs.String(), "stored without its agents")
		})
		if strings.Contains(logs.String(), "not stored") {
			t.Errorf("a failure is logged: %s", logs)
		}
	})
}
