package runtime

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/micro"

	"muster/internal/release"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestOlder_DetectsEveryEarlierRelease(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		for _, metadata := range []map[string]string{nil, {"release": "2"}, {"release": "2"}, {"release": "3"}, {release.Key: strconv.Itoa(release.Current)}, {release.Key: "99"}} {
			if _, err := micro.AddService(nc, micro.Config{Name: wire.Service("own"), Version: "1.0.0", Metadata: metadata}); err != nil {
				t.Fatal(err)
			}
		}
		bus, service := serveOps(t, s.URL(), NewOp[struct{}, struct{}](Op{Name: "write", Changes: true},
			func(context.Context, *Request[struct{}]) (any, error) { return struct{}{}, nil }))
		defer stopServing(t, bus, service)
		natstest.Eventually(t, reconnectLimit, "/readyz to name the older releases", func() bool {
			checks := bus.checkOlder("own")
			return len(checks) == 1 && checks[0].OK &&
				strings.HasPrefix(checks[0].Detail, "1 of the first release (81a68dc), 2 of the second release (a13c4cc), 1 of the third release (acf60c8):")
		})
	})
}
