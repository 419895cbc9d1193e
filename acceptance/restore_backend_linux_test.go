package acceptance

import (
	"testing"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/wire"
)

// A hive that claims a hold gets no other service, and cannot renew its lease once the hold has ended.
func TestServerRestore_HeldBackendEndsWithTheHold(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	hive, operator := c.login("hive:h1"), c.login("operator:alice")
	createAgent(t, c.connect(operator), "h1", "web", `{"command":["x"],"service":{"name":"web","address":":80"}}`)
	c.asAdmin("declare", "set", "h1", "web", "--state", "destroyed")
	c.asAdmin("backup", c.path("backup"))
	c.restoreBackup()

	nc, body := c.connect(hive), `{"address":"127.0.0.1:80"}`
	if _, err := nc.RequestMsg(&nats.Msg{Subject: wire.KeySubject(wire.BucketReported, "h1"), Data: []byte(`{"problem":"any"}`)}, startLimit); err != nil {
		t.Fatal(err)
	}
	mustRequest(t, nc, "muster.resolve.announce.h1.other.web", body).mustFailWith(t, wire.InvalidRequest)
	for range 2 {
		mustRequest(t, nc, "muster.resolve.announce.h1.web.web", body).mustSucceed(t)
	}
	c.asAdmin("declare", "accept", "h1")
	mustRequest(t, nc, "muster.resolve.announce.h1.web.web", body).mustFailWith(t, wire.InvalidRequest)
}
