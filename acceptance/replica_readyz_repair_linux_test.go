package acceptance

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// After an operator changes a bucket or stream, the command that /readyz names, or the steps in the
// manual, restore its settings. Each change is then a revision again.
func TestReadyz_NamesTheRepairCommand(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := natstest.StartOne(t) // settings do not depend on the replica count
	p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
	p.waitReady()
	nc := natstest.Connect(t, s.URL())
	o := newTerminal(t, s.URL())
	js := wantedBucket(t, nc).js
	config := func(stream string) jetstream.StreamConfig {
		t.Helper()
		s, err := js.Stream(testContext(t), stream)
		if err != nil {
			t.Fatal(err)
		}
		c := s.CachedInfo().Config
		c.Metadata, c.Compression, c.Description = nil, 0, "" // irrelevant settings
		return c
	}
	edit := func(change func(*jetstream.StreamConfig)) func(string) {
		return func(stream string) {
			c := config(stream)
			change(&c)
			if _, err := js.UpdateStream(testContext(t), c); err != nil {
				t.Fatal(err)
			}
		}
	}
	types := func(commands ...string) func(string) {
		return func(string) {
			for _, c := range commands {
				o.run(c)
			}
		}
	}
	manual := readDocCommands(t, "../docs/backup.md")
	manual = manual[len(manual)-4:]
	for _, c := range []struct {
		name, stream string
		damage       func(stream string)
		recreate     bool // the stream cannot be edited
	}{
		{name: "kv edit", stream: "KV_muster_wanted", damage: types("nats kv edit muster_wanted --compress --marker-ttl 1s")},
		{name: "kv edit with an age", stream: "KV_muster_services", damage: types("nats kv edit muster_services --history 10 --ttl 1h --marker-ttl 1s")},
		{name: "kv edit of leases", stream: "KV_muster_backends", damage: types("nats kv edit muster_backends --history 5")},
		{name: "kv edit of reports", stream: "KV_muster_reported", damage: types("nats kv edit muster_reported --marker-ttl 1s")},
		{name: "kv add", stream: "KV_muster_wanted", damage: types("nats kv rm muster_wanted --force", "nats kv add muster_wanted")},
		{name: "no acks", stream: "KV_muster_wanted", damage: edit(func(c *jetstream.StreamConfig) { c.NoAck = true })},
		{name: "full keys", stream: "KV_muster_wanted", damage: edit(func(c *jetstream.StreamConfig) { c.DiscardNewPerSubject = true })},
		{name: "interest", stream: "KV_muster_wanted", damage: edit(func(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy })},
		{name: "other subjects", stream: "KV_muster_wanted", damage: edit(func(c *jetstream.StreamConfig) {
			c.SubjectTransform = &jetstream.SubjectTransformConfig{Source: ">", Destination: "elsewhere.>"}
		})},
		{name: "several", stream: "KV_muster_racks", damage: edit(func(c *jetstream.StreamConfig) {
			c.Discard, c.AllowDirect, c.MaxAge, c.DenyDelete, c.Subjects = jetstream.DiscardOld, true, time.Hour, true, append(c.Subjects, "more")
		})},
		{name: "triggers without acks", stream: "MUSTER_TRIGGERS", damage: edit(func(c *jetstream.StreamConfig) { c.NoAck = true })},
		{name: "no purge", stream: "KV_muster_wanted", recreate: true, damage: edit(func(c *jetstream.StreamConfig) { c.AllowRollup, c.DenyPurge = false, true })},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := config(c.stream)
			c.damage(c.stream)
			var detail string
			natstest.Eventually(t, startLimit, "/readyz names the repair", func() bool {
				detail = settingsOf(t, p, c.stream)
				return strings.Contains(detail, "to fix this")
			})
			if _, repair, edited := strings.Cut(detail, "in a terminal: "); edited != c.recreate {
				if c.recreate {
					for _, s := range manual {
						o.run(s.command)
					}
				} else {
					o.run(repair)
				}
			} else {
				t.Fatal(detail)
			}
			natstest.Eventually(t, 2*startLimit, "ready", func() bool { status, _ := p.get("/readyz"); return status == 200 })
			if d := cmp.Diff(before, config(c.stream)); d != "" {
				t.Errorf("%s\nleaves (-before +now):\n%s", detail, d)
			}
			var kept []uint64
			for _, to := range []string{"up", "offline", "paused"} {
				kept = append(kept, mustRequest(t, nc, "muster.declare.set.h1.a", stateBody(to)).mustSucceed(t).Revision)
			}
			for _, r := range wantedBucket(t, nc).history("h1") {
				kept = slices.DeleteFunc(kept, func(k uint64) bool { return k == r.Revision() })
			}
			if len(kept) > 0 {
				t.Errorf("revisions %v are lost", kept)
			}
		})
	}
}

// settingsOf returns what /readyz reports for a stream.
func settingsOf(t *testing.T, p *program, stream string) string {
	t.Helper()
	var ready struct {
		Checks []struct{ Name, Detail string }
	}
	_, body := p.get("/readyz")
	if err := json.Unmarshal([]byte(body), &ready); err != nil {
		t.Fatalf("%v in %s", err, body)
	}
	for _, c := range ready.Checks {
		if c.Name == "bucket "+strings.TrimPrefix(stream, "KV_") || c.Name == "stream "+stream {
			return c.Detail
		}
	}
	return ""
}
