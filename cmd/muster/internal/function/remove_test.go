package function

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/runtime/natstest"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

func TestErase_DeletesOnlyWhatWasConfirmed(t *testing.T) {
	const (
		bucket  = "KV_muster_fn_shop"
		removed = `{"error_code":"RecordNotFound","status":404}`
		stopped = `{"function":"shop","last_seen":"2000-01-01T00:00:00Z"}`
		later   = `{"function":"shop","last_seen":"2000-01-01T00:00:01Z"}`
	)
	for name, c := range map[string]struct {
		statuses []string // the registry's replies, in order
		recreate bool     // while the question is open
		answer   error
		want     int
	}{
		"confirmed":               {statuses: []string{stopped, stopped, removed}, want: cli.OK},
		"declined":                {statuses: []string{stopped}, answer: cli.Exit(cli.Refused, errors.New("no")), want: cli.Refused},
		"ran during the question": {statuses: []string{stopped, later}, want: cli.Conflict},
		"ran after the removal":   {statuses: []string{stopped, stopped, later}, want: cli.Conflict},
		"has new data":            {statuses: []string{removed, removed}, recreate: true, want: cli.Conflict},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				must := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				url := natstest.Start(t).URL()
				nc := natstest.Connect(t, url)
				js, err := jetstream.New(nc)
				must(err)
				create := func() {
					_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: bucket})
					must(err)
				}
				create()
				_, err = nc.Subscribe("muster.registry.*.shop", func(m *nats.Msg) {
					reply := "{}"
					if m.Subject == "muster.registry.status.shop" && len(c.statuses) > 0 {
						reply, c.statuses = c.statuses[0], c.statuses[1:]
					}
					_ = m.Respond([]byte(reply)) // the test fails without it
				})
				must(errors.Join(err, nc.Flush()))
				client, err := caller.New(connection.Flags{NATS: url}, time.Minute, nil)
				must(err)
				defer client.Close()
				_, err = eraser{"shop", client, js}.erase(t.Context(), func(string) error {
					if time.Sleep(time.Second); c.recreate {
						must(js.DeleteStream(t.Context(), bucket))
						create()
					}
					return c.answer
				})
				if _, missing := js.Stream(t.Context(), bucket); cmdio.ExitCodeOf(err) != c.want || (missing != nil) != (c.want == cli.OK) {
					t.Errorf("erase: %v; the bucket: %v", err, missing)
				}
			})
		})
	}
}
