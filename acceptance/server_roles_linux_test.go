package acceptance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/custom"
	"muster/internal/reserve"
	"muster/internal/server/role"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// rolesStore is small, but the smallest capped stream still holds more than one user's largest message.
const rolesStore = 128 << 20

func (c *serverCluster) streamInfo(admin *nats.Conn, stream string) *jetstream.StreamInfo {
	return retry(c.t, "open "+stream, func(ctx context.Context) (jetstream.Stream, error) {
		return c.jetStream(admin).Stream(ctx, stream)
	}).CachedInfo()
}

func (c *serverCluster) editStream(admin *nats.Conn, stream string, edit func(*jetstream.StreamInfo)) {
	info := c.streamInfo(admin, stream)
	edit(info)
	retry(c.t, "edit "+stream, func(ctx context.Context) (jetstream.Stream, error) {
		return c.jetStream(admin).UpdateStream(ctx, info.Config)
	})
}

// fill sends more than the store holds, unless JetStream refuses it, and then fills the gaps.
func fill(t *testing.T, nc *nats.Conn, subject string) {
	t.Helper()
	for size, sent := 900<<10, 0; size > 0 && sent < rolesStore*5/4; sent += size {
		reply, err := nc.Request(subject, make([]byte, size), startLimit)
		if err != nil {
			t.Fatalf("%s: %v", subject, err)
		} else if strings.Contains(string(reply.Data), `"error"`) {
			size /= 2
		}
	}
}

// All roles fill their streams in the same server, so that their sum is tested too.
func TestServerRoles_CannotStopChangesOrBackups(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.startAll("--max-file-store", fmt.Sprint(rolesStore))
	admin := c.connect(c.admin(0))
	c.startHive("h1", "--token", c.asAdmin("user", "add", "hive:h1"))
	createAgent(t, admin, "h1", "web", pidWriter)
	waitHive(t, admin, "h1", isInSync)

	const resolved, wanted, reported = "KV_muster_resolved", "KV_muster_wanted", "KV_muster_reported"
	type reach struct {
		publishes []string
		watches   map[string]string // the filter of a consumer, by stream
	}
	roles := map[string]reach{
		"function:mine": {publishes: []string{"muster.dead.mine.add.k", "muster.trigger.mine.add.k", "$KV.muster_fn_mine.k"}},
		"trigger":       {publishes: []string{"muster.trigger.mine.add.k"}},
		"caller:mine":   {publishes: []string{"muster.trigger.mine.add.k"}},
		"publisher:git": {publishes: []string{"git.push.k"}},
		"dead":          {publishes: []string{"muster.trigger.mine.add.k"}},
		"sled:p:s":      {publishes: []string{"$KV.muster_sleds.p.s"}},
		"hive:h2":       {[]string{"$KV.muster_reported.h2"}, map[string]string{wanted: "$KV.muster_wanted.h2", reported: "$KV.muster_reported.h2"}},
		"reader":        {watches: map[string]string{resolved: "$KV.muster_resolved.db"}},
		"listener:l":    {watches: map[string]string{wire.StreamEvents: wire.EventSubjects()}},
		"backend:db":    {}, // grows streams only through ops; see below
		"operator":      {}, // writes only through ops, and may fill the store with the records themselves
	}
	mustRequest(t, admin, "muster.registry.report.mine", `{"replica":"starting","new":true,"stopped":true}`).mustSucceed(t)
	function := c.loginWithSubjects("function:mine", "git.push.*") // before its publisher
	mustRequest(t, admin, custom.SubscribeSubject("mine", "git.push.*"), "{}").mustSucceed(t)
	kinds := []string{role.Admin}
	for name, r := range roles {
		kind, _, _ := strings.Cut(name, ":")
		kinds = append(kinds, kind)
		var nc *nats.Conn
		switch kind {
		case role.Function:
			nc = c.connect(function)
		case role.Publisher:
			nc = c.connect(c.loginWithSubjects(name, "git.push.*"))
		default:
			nc = c.connect(c.login(name))
		}
		for _, subject := range r.publishes {
			fill(t, nc, subject)
		}
		for stream, filter := range r.watches {
			// The real limits take too long to reach, so the role's next consumer is made the last one.
			config := jetstream.ConsumerConfig{Durable: "l", FilterSubject: filter}
			if _, err := c.jetStream(nc).CreateConsumer(t.Context(), stream, config); err != nil {
				t.Fatalf("%s on %s: %v", name, stream, err)
			}
			c.editStream(admin, stream, func(s *jetstream.StreamInfo) { s.Config.MaxConsumers = 1 })
		}
	}
	for _, kind := range role.Kinds {
		if !slices.Contains(kinds, kind) {
			t.Errorf("role %s is not tested", kind)
		}
	}
	// Filling these through ops takes minutes, so the admin does it in the place of backends and functions.
	for _, bucket := range []string{wire.BucketBackends, wire.BucketResolved, wire.BucketServices, wire.BucketFunctions} {
		for i, full := 0, false; !full; i++ {
			reply, err := admin.Request(wire.KeySubject(bucket, fmt.Sprint("_fill.a.b.", i)), make([]byte, 64<<10), startLimit)
			full = err != nil || strings.Contains(string(reply.Data), `"error"`)
		}
	}

	operator := c.login("operator:late") // a change to the users
	for i := range 200 {                 // 1.6 MB, more than any gap that the roles have left
		createAgent(t, admin, fmt.Sprint("x", i), "a", wire.Config(fmt.Sprintf(`{"padding":%q}`, strings.Repeat("x", 8000))))
	}
	mustRequest(t, admin, "muster.rollout.start.r", `{"hives":["h1"],"agents":{"web":{"state":"offline"}},"healthy_for":"100ms"}`).mustSucceed(t)
	natstest.Eventually(t, clusterLimit, "the rollout ends", func() bool {
		return strings.Contains(c.run("rollout", "status", "r", "--context", operator).out.String(), `"state":"done"`)
	})
	for _, serial := range serials(3) {
		launch(t, "sled", "--store", c.path(serial), "--token", c.asAdmin("user", "add", "sled:913-0000019:"+serial))
	}
	c.must("join", "start", "r2", "-f", "../docs/rack.json", "--context", operator)
	natstest.Eventually(t, clusterLimit, "the rack joins", func() bool { return c.run("join", "complete", "r2", "--context", operator).exitCode == 0 })
	c.asAdmin("user", "revoke", "trigger")
	c.asAdmin("backup", c.path("backup"))
}

func TestServerRoles_UpgradeCapsStreamsAndKeepsMessages(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := newServerCluster(t, 1, nodePorts(t))
	c.startAll("--max-file-store", "32MB")
	admin := c.connect(c.admin(0))
	var capped []string
	for name := range c.jetStream(admin).StreamNames(t.Context()).Name() {
		if reserve.IsCapped(name) {
			capped = append(capped, name)
			c.editStream(admin, name, func(s *jetstream.StreamInfo) { s.Config.MaxBytes = -1 }) // as the releases made it
		}
	}
	const letters = 5 // more than the stream's share
	for range letters {
		if _, err := c.jetStream(admin).Publish(t.Context(), "muster.dead.mine.add.k", make([]byte, 900<<10)); err != nil {
			t.Fatal(err)
		}
	}
	c.stop(0, syscall.SIGTERM)
	c.startAll("--max-file-store", "32MB")
	for _, name := range capped {
		if s := c.streamInfo(admin, name); s.Config.MaxBytes <= 0 || name == wire.StreamDead && s.State.Msgs != letters {
			t.Errorf("%s has the limit %d, and %d messages", name, s.Config.MaxBytes, s.State.Msgs)
		}
	}
	if len(capped) != 8 {
		t.Errorf("the capped streams are %v", capped)
	}
}
