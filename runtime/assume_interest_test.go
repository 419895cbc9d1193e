package runtime_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
)

// onDebug is a server's logger that passes the format of each debug message to a function.
type onDebug struct {
	server.Logger // nil; the methods below are all that a healthy server calls
	f             func(format string)
}

func (l onDebug) Debugf(format string, _ ...any) { l.f(format) }
func (onDebug) Noticef(string, ...any)           {}
func (onDebug) Warnf(string, ...any)             {}
func (onDebug) Errorf(string, ...any)            {}

// This is a bug of nats-server. If a connection closes while the server adds its queue subscription, the
// other servers keep that interest until a restart, and requests can circle between two such servers.
// A replica therefore adds extra subscriptions only while its server responds.
func TestAssumeQueueInterestCanOutliveItsConnection(t *testing.T) {
	t.Parallel()
	start := func(routes ...*url.URL) *server.Server {
		// Because of the import, the server logs a message in the middle of adding a subscription.
		from, to := server.NewAccount("FROM"), server.NewAccount("TO")
		must(t, from.AddStreamExport("work", nil))
		must(t, to.AddStreamImport(from, "work", ""))
		srv, err := server.NewServer(&server.Options{
			Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, Routes: routes,
			Cluster:  server.ClusterOpts{Name: "assume", Host: "127.0.0.1", Port: server.RANDOM_PORT},
			Accounts: []*server.Account{from, to}, Users: []*server.User{{Username: "u", Account: to}}, NoAuthUser: "u",
		})
		must(t, err)
		t.Cleanup(srv.Shutdown)
		srv.Start()
		if !srv.ReadyForConnections(limit) {
			t.Fatal("the server did not start")
		}
		return srv
	}
	first := start()
	second := start(&url.URL{Scheme: "nats", Host: first.ClusterAddr().String()})
	account, err := second.LookupAccount("TO")
	must(t, err)
	// awaitRoute returns when the second server has all earlier changes of the first one's interest.
	awaitRoute := func(marker string) {
		_, err := natstest.Connect(t, first.ClientURL()).SubscribeSync(marker)
		must(t, err)
		natstest.Eventually(t, limit, "the route works", func() bool { return account.SubscriptionInterest(marker) })
	}
	awaitRoute("before")

	nc := natstest.Connect(t, first.ClientURL(), nats.NoReconnect())
	id, err := nc.GetClientID()
	must(t, err)
	first.SetLogger(onDebug{f: func(format string) {
		if strings.Contains(format, "Creating import subscription") {
			_ = first.DisconnectClientByID(id) // the test waits for the effect
		}
	}}, true, false)
	_, err = nc.QueueSubscribeSync("work", "group")
	must(t, err)
	natstest.Eventually(t, limit, "the connection is closed", nc.IsClosed)
	natstest.Eventually(t, limit, "the other server learns of the subscription", func() bool { return account.SubscriptionInterest("work") })
	awaitRoute("after")
	if !account.SubscriptionInterest("work") {
		t.Error("nats-server has withdrawn the interest, so the bug is fixed")
	}
}
