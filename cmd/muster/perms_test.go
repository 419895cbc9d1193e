package main

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nats.go/micro"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/connection"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// `nats micro ls` sends one request, and every service instance replies to the same inbox. All
// replies must be permitted, even when several services share a connection.
func TestPerms_DiscoveryListsEveryService(t *testing.T) {
	tier.Slow(t)
	for _, format := range []string{"conf", "jwt"} {
		t.Run(format, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				dir := filepath.Join(t.TempDir(), "users")
				if r := muster.Run("perms", "--format", format, "--out", dir, "--role", "admin", "--role", "function:all", "--role", "function:join"); r.Code != cli.OK {
					t.Fatal(r.Err)
				}
				node := natstest.StartConfig(t, clitest.Write(t, filepath.Join(dir, "server.conf"), "jetstream: {}\ninclude accounts.conf\n"))
				as := func(user string, args ...string) []string {
					return append(args, "--context", filepath.Join(dir, user+".json"), "--nats", node.URL())
				}
				muster.Start(t, as("function.all", "serve", "--http", "127.0.0.1:0")...).Ready(t)
				muster.Start(t, as("function.all", "serve", "--http", "127.0.0.1:0")...).Ready(t)
				muster.Start(t, as("function.join", "serve", "join", "--http", "127.0.0.1:0")...).Ready(t)
				nc, err := connection.Flags{Context: filepath.Join(dir, "admin.admin.json"), NATS: node.URL()}.Dial()
				if err != nil {
					t.Fatal(err)
				}
				defer nc.Close()
				seen := func() map[string]int {
					all := map[string]int{}
					inbox := nc.NewInbox()
					sub, err := nc.SubscribeSync(inbox)
					if err != nil {
						t.Fatal(err)
					}
					defer sub.Unsubscribe() //nolint:errcheck // the test ends
					if err := nc.PublishRequest("$SRV.PING", inbox, nil); err != nil {
						t.Fatal(err)
					}
					for {
						m, err := sub.NextMsg(300 * time.Millisecond)
						if err != nil {
							return all
						}
						var ping micro.Ping
						if err := json.Unmarshal(m.Data, &ping); err != nil {
							t.Fatal(err)
						}
						all[ping.Name]++
					}
				}
				want := map[string]int{wire.Service(wire.Join): 1}
				for _, name := range builtin.Names() {
					want[wire.Service(name)] += 2
				}
				for range 5 {
					if got := seen(); !maps.Equal(got, want) {
						t.Errorf("%v are there, want %v", got, want)
					}
				}
			})
		})
	}
}

// The admin role is permitted to make the repairs that the documentation describes for the nats
// CLI.
func TestPerms_AdminMayRepair(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		for _, format := range []string{"conf", "jwt"} {
			dir := filepath.Join(t.TempDir(), "users")
			if r := muster.Run("perms", "--format", format, "--out", dir, "--role", "admin", "--role", "function:all", "--role", "sled:P:S"); r.Code != cli.OK {
				t.Fatal(r.Err)
			}
			node := natstest.StartConfig(t, clitest.Write(t, filepath.Join(dir, "server.conf"), "jetstream: {}\ninclude accounts.conf\n"))
			muster.Start(t, "serve", "--context", filepath.Join(dir, "function.all.json"), "--nats", node.URL(), "--http", "127.0.0.1:0").Ready(t)
			nc, err := connection.Flags{Context: filepath.Join(dir, "admin.admin.json"), NATS: node.URL()}.Dial()
			if err != nil {
				t.Fatal(err)
			}
			defer nc.Close()
			if _, err := nc.Request("$SRV.PING.muster-declare", nil, 5*time.Second); err != nil {
				t.Errorf("%s: nats micro ls: %v", format, err)
			}
			js, err := jetstream.New(nc)
			if err != nil {
				t.Fatal(err)
			}
			events, err := js.Stream(t.Context(), wire.StreamEvents)
			if err != nil {
				t.Fatalf("%s: nats stream info: %v", format, err)
			}
			settings := events.CachedInfo().Config
			settings.MaxAge /= 2
			if _, err := js.UpdateStream(t.Context(), settings); err != nil {
				t.Errorf("%s: nats stream edit: %v", format, err)
			}
			if err := js.DeleteConsumer(t.Context(), wire.StreamTriggers, wire.DurableTriggers(wire.Declare)); err != nil {
				t.Errorf("%s: nats consumer rm: %v", format, err)
			}
			muster.Start(t, "sled", "--part", "P", "--serial", "S", "--store", t.TempDir(), "--context", filepath.Join(dir, "sled.P.S.json"), "--nats", node.URL())
			ask := func(args ...string) clitest.Result {
				return muster.Run(append([]string{"call", "--context", filepath.Join(dir, "admin.admin.json"), "--nats", node.URL()}, args...)...)
			}
			natstest.Eventually(t, 20*time.Second, "a sled reports its identity to an admin", func() bool { return ask("sled.P.S.identity").Code == cli.OK })
			if r := ask("sled.P.S.reset", `{"rack_id":"none"}`); r.Code != cli.OK {
				t.Errorf("%s: a sled is reset: %+v", format, r)
			}
		}
	})
}
