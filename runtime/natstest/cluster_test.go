package natstest

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

func TestCluster_otherAccountsAndOptions(t *testing.T) {
	t.Parallel()
	c := StartCluster(t, 2, With(func(o *server.Options) {
		app := server.NewAccount("APP")
		o.Accounts = []*server.Account{app}
		o.Users = []*server.User{{Username: "app", Password: "secret", Account: app}}
		o.Cluster.NoAdvertise = true
		o.Cluster.Name = "other" // ignored
	}), WithoutJetStream())
	a := Connect(t, c.Node(0).URL(), nats.UserInfo("app", "secret"))
	if got := a.DiscoveredServers(); len(got) != 0 {
		t.Errorf("the client discovered %q", got)
	}
	if got := c.Node(0).Server().ClusterName(); got != "natstest" {
		t.Errorf("cluster is %s", got)
	}
	c.WaitReady()
}
