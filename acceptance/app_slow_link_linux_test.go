package acceptance

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"muster/client"
	"muster/internal/testing/slownet"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// slowCluster is a node of muster server, and a relay in front of it.
type slowCluster struct {
	*serverCluster
	relay *slownet.Relay
}

func startSlowCluster(t *testing.T, mbits float64) slowCluster {
	c := startServerCluster(t, 1)
	return slowCluster{c, slownet.Start(t, c.hosts[0], mbits)}
}

// through returns the flags that connect a user through the relay.
func (c slowCluster) through(context string) []string {
	return []string{"--context", context, "--nats", "tls://" + c.relay.Addr}
}

// startHive starts h1 behind the relay, with one agent, and waits until that is up.
func (c slowCluster) startHive(config wire.Config) *program {
	hive := c.serverCluster.startHive("h1", append(c.through(c.login("hive:h1")), "--name", "h1")...)
	nc := c.connect(c.admin(0))
	createAgent(c.t, nc, "h1", "web", config)
	waitHive(c.t, nc, "h1", isInSync)
	return hive
}

// checkUndisturbed fails if a connection was dropped.
func (c slowCluster) checkUndisturbed(hive *program) {
	c.t.Helper()
	if strings.Contains(hive.err.String(), "disconnected") || strings.Contains(c.nodes[0].err.String(), "Slow Consumer") {
		c.t.Error("the hive lost its connection, or the server found a slow consumer")
	}
}

func TestSlowLink_HiveDownloads(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startSlowCluster(t, 0.5)
	hive := c.startHive(`{"command":["sleep","600"],"service":{"name":"web","address":"127.0.0.1:8080"}}`)
	nc := c.connect(c.admin(0))
	files := map[string][]byte{"a": randomBytes(wire.FileChunk + 100_000), "b": randomBytes(wire.FileChunk + 1)}
	for agent, data := range files {
		createAgent(t, nc, "h1", agent, wire.Config(`{"command":["sleep","600"],"files":{"data":`+uploadFile(t, nc, data)+`}}`))
	}
	// The download outlasts a lease.
	natstest.Eventually(t, 2*clusterLimit, "the hive has both files", func() bool {
		time.Sleep(500 * time.Millisecond)
		status := retry(t, "status", func(ctx context.Context) (*wire.HiveStatus, error) { return client.Declare(nc).Status(ctx, "h1") })
		answer := retry(t, "lookup", func(ctx context.Context) (*wire.Answer, error) {
			return client.Resolve(nc).Lookup(ctx, "web", wire.Lookup{})
		})
		if status.Stale || len(answer.Backends) != 1 || status.Agents["a"].Error+status.Agents["b"].Error != "" {
			t.Fatalf("during the download: %+v, with the backends %v", status, answer.Backends)
		}
		return status.InSync
	})
	for agent, data := range files {
		if got, err := os.ReadFile(c.path("h1/agents/" + agent + "/data")); string(got) != string(data) {
			t.Errorf("agent %s has %d of %d bytes: %v", agent, len(got), len(data), err)
		}
	}
	c.checkUndisturbed(hive)
}

// The largest reply is sent about once, over the hive's link and over the operator's.
func TestSlowLink_Logs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startSlowCluster(t, 1)
	hive := c.startHive(`{"command":["sh","-c","seq -f %0999g 200; touch done; exec sleep 600"]}`)
	natstest.Eventually(t, startLimit, "the agent has printed", func() bool { return fileExists(c.path("h1/agents/web/done")) })
	for _, flags := range [][]string{{"--context", c.admin(0)}, c.through(c.admin(0))} {
		natstest.Eventually(t, clusterLimit, "muster logs prints the end", func() bool { // a busy machine can miss its deadline
			before := c.relay.Up.Bytes.Load()
			p := c.run(append([]string{"logs", "h1", "web", "--tail", "200"}, flags...)...)
			time.Sleep(3 * time.Second) // copies of the reply would follow
			return strings.HasSuffix(p.out.String(), "0200\n") && c.relay.Up.Bytes.Load()-before < 3*wire.LogBytesMax
		})
	}
	c.checkUndisturbed(hive)
}

func TestSlowLink_Backup(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startSlowCluster(t, 2)
	data := randomBytes(6 * wire.FileChunk)
	uploadFile(t, c.connect(c.admin(0)), data)
	c.must(append([]string{"backup", c.path("backup")}, c.through(c.admin(0))...)...)

	restored := newServerCluster(t, 1, nodePorts(t))
	restored.start(0, "--restore", c.path("backup"), "--drop-users")
	restored.waitReady()
	nc := restored.connect(restored.admin(0))
	restored.startHive("h1", "--token", restored.asAdmin("user", "add", "hive:h1"))
	createAgent(t, nc, "h1", "web", wire.Config(fmt.Sprintf(`{"command":["sleep","600"],"files":{"data":{"sha256":%q,"size":%d}}}`, digestOf(data), len(data))))
	waitHive(t, nc, "h1", isInSync) // the hive verifies the digest
}

func TestSlowLink_Apply(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := startSlowCluster(t, 0.5)
	data := randomBytes(wire.FileChunk + 100_000)
	c.writeFile("data", string(data))
	document := c.writeFile("web.yaml", "app: web\nselect: {role: web}\nconfig: {command: [sleep, 600], files: {data: {from: data}}}\n")
	c.must(append([]string{"apply", "-f", document, "--yes", "--detach"}, c.through(c.login("operator:alice"))...)...)
	nc := c.connect(c.admin(0))
	if s := retry(t, "file status", func(ctx context.Context) (*wire.FileStatus, error) {
		return client.File(nc).Status(ctx, digestOf(data))
	}); !s.Complete {
		t.Errorf("the file is incomplete: %+v", s)
	}
}
