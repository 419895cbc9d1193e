package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// report stores a report of hive, in which the agent web has the given state.
func report(t *testing.T, nc *nats.Conn, hive string, revision int, state wire.State) {
	t.Helper()
	body := fmt.Appendf(nil, `{"wanted_revision":%d,"process":"p","agents":{"web":{"state":%q}}}`, revision, state)
	if _, err := nc.Request(wire.KeySubject(wire.BucketReported, hive), body, time.Minute); err != nil {
		t.Error(err)
	}
}

func TestDeclareRemove_WaitsForTheDestruction(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct {
		flags    []string
		confirms bool
		code     int
		output   string
		waits    time.Duration // at least
	}{
		"slow hive":       {nil, true, cli.OK, `"changed":true}`, 20 * time.Second},
		"hive has died":   {nil, false, cli.OK, `"unconfirmed":["web"]`, wire.ReportStale - time.Second},
		"no confirmation": {[]string{"--timeout=10s"}, false, cli.Conflict, "has not yet confirmed destroying", 7 * time.Second},
		"forced":          {[]string{"--force"}, true, cli.OK, `"unconfirmed":["web"]`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				url := natstest.Start(t).URL()
				muster.Serve(t, url)
				run, nc := runWith("--nats", url), natstest.Connect(t, url)
				expectOutput(t, run("", "declare create h1 web --state up"), cli.OK, `"revision":2,`)
				report(t, nc, "h1", 2, wire.Up)
				expectOutput(t, run("", "declare set h1 web --state destroyed"), cli.OK, `"revision":4,`)
				if c.confirms {
					defer time.AfterFunc(20*time.Second, func() { report(t, nc, "h1", 4, wire.Destroyed) }).Stop()
				}
				began := time.Now()
				expectOutput(t, muster.Run(append([]string{"declare", "remove", "h1", "--confirm", "h1", "--nats", url}, c.flags...)...), c.code, c.output)
				if took := time.Since(began); took < c.waits {
					t.Errorf("it waited %v, want at least %v", took, c.waits)
				}
				if declared := run("", "declare view h1").Code == cli.OK; declared != (c.code != cli.OK) {
					t.Errorf("the hive is declared: %v", declared)
				}
			})
		})
	}
}
