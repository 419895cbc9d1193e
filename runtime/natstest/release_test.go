package natstest

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
)

// A server of another release supports the same operations as the compiled-in server.
func TestStartRelease(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	for _, release := range append([]string{"2.11"}, Releases...) {
		t.Run(release, func(t *testing.T) {
			n := StartRelease(t, release, MaxPayload(8192), With(func(o *server.Options) {
				o.Users = []*server.User{{Username: "some", Password: "$ecret", Permissions: &server.Permissions{
					Publish: &server.SubjectPermission{Deny: []string{"secret.>"}},
				}}, {Username: "all", Password: "x"}}
				o.NoAuthUser = "all"
			}))
			nc := Connect(t, n.URL())
			if got := nc.ConnectedServerVersion(); !strings.HasPrefix(got, release) {
				t.Errorf("the server's version is %s", got)
			}
			if nc.MaxPayload() != 8192 {
				t.Errorf("max payload is %d", nc.MaxPayload())
			}
			kv := ensureBucket(t, nc, "b", 1)
			put(t, kv, "k", "v")
			n.Restart()
			eventuallyHas(t, kv, "k", "v")
			put(t, kv, "k", "w")
			n.Kill()
			n.Become("2.15")
			n.Up()
			eventuallyHas(t, kv, "k", "w")
			if got := nc.ConnectedServerVersion(); !strings.HasPrefix(got, "2.15") {
				t.Errorf("the version after the restart is %s", got)
			}
			refused := make(chan error, 1)
			some := Connect(t, n.URL(), nats.UserInfo("some", "$ecret"), nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
				refused <- err
			}))
			publish(t, some, "secret.x", "")
			flush(t, some)
			if err := <-refused; !strings.Contains(err.Error(), "secret.x") {
				t.Error(err)
			}
		})
	}
}
