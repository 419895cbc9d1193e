package acceptance

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func waitCounted(t *testing.T, nc *nats.Conn, function string, want int) {
	t.Helper()
	natstest.Eventually(t, clusterLimit, fmt.Sprint(function, " has counted to ", want), func() bool {
		var view struct{ Record counted }
		reply, err := nc.Request(wire.Subject(function, "view", "k"), nil, time.Second)
		return err == nil && json.Unmarshal(reply.Data, &view) == nil && view.Record.N == want
	})
}

func TestServerShares_OneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	checkCallersKeepToTheirShare(t, 1)
}

func TestServerShares_ThreeNodes(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	checkCallersKeepToTheirShare(t, 3)
}

func checkCallersKeepToTheirShare(t *testing.T, nodes int) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := newServerCluster(t, nodes, nodePorts(t))
	for i := range nodes {
		c.start(i, "--max-file-store", "200MB")
	}
	c.waitReady()
	for _, name := range []string{"stuck", "fine"} {
		c.asAdmin("function", "deploy", c.writeFile("index.js", counterSource(name, 1, "")))
	}
	admin, caller := c.connect(c.admin(0)), c.login("caller:stuck")
	js, err := jetstream.New(admin)
	check(err)
	_, err = js.PauseConsumer(t.Context(), wire.StreamTriggers, wire.DurableTriggers("stuck"), time.Now().Add(time.Hour))
	check(err)

	events := 0
	event := func(data string) []byte {
		events++
		return fmt.Appendf(nil, `{"specversion":"1.0","id":"%d","source":"/ci","type":"t","data":%s}%s`, events, data, strings.Repeat(" ", 200_000))
	}
	var callers []*nats.Conn
	for i := range nodes {
		callers = append(callers, c.connect(caller, c.onlyNode(i)))
	}
	for i := range 60 {
		check(callers[i%nodes].Publish("muster.trigger.stuck.add.k", event("{}")))
	}
	for _, nc := range callers {
		reply, err := nc.Request("muster.trigger.stuck.add.k", event("{}"), startLimit)
		check(err)
		if !strings.Contains(string(reply.Data), "triggers of stuck have used up their share") {
			t.Errorf("the reply is %s", reply.Data)
		}
	}

	stream, err := js.Stream(t.Context(), wire.StreamTriggers)
	check(err)
	info := stream.CachedInfo()
	if int64(info.State.Bytes) > info.Config.MaxBytes*2/5 { // the nodes do not know of each other's last trigger
		t.Errorf("one function holds %d of %d bytes", info.State.Bytes, info.Config.MaxBytes)
	}
	_, err = js.Publish(t.Context(), "muster.trigger.declare.set.h1.a", event(`{"state":"up"}`))
	check(err)
	_, err = js.Publish(t.Context(), "muster.trigger.fine.add.k", event("{}"))
	check(err)
	waitCounted(t, admin, "fine", 1)

	_, err = js.ResumeConsumer(t.Context(), wire.StreamTriggers, wire.DurableTriggers("stuck"))
	check(err)
	waitCounted(t, admin, "stuck", int(info.State.Msgs))
	natstest.Eventually(t, clusterLimit, "status shows the loss", func() bool {
		return strings.Contains(string(mustRequest(t, admin, "muster.registry.status.stuck", "").raw), "awaited no acknowledgement may have been lost at")
	})
}

func TestHosted_ABurstOnASubjectIsApplied(t *testing.T) {
	tier.Full(t)
	t.Parallel()
	c := startServerCluster(t, 1)
	c.asAdmin("function", "grant", "counter", "--subjects", "in.*")
	c.asAdmin("function", "deploy", c.writeFile("index.js", counterSource("counter", 1, `subjects: { "in.*": "add" }`)))
	admin := c.connect(c.admin(0))
	natstest.Eventually(t, clusterLimit, "the function is idle", func() bool {
		return strings.Contains(string(mustRequest(t, admin, "muster.registry.status.counter", "").raw), `"`+wire.NodeIdle+`"`)
	})

	body := []byte(`{"padding":"` + strings.Repeat("x", 10<<10) + `"}`)
	for range 1500 {
		if err := admin.Publish("in.k", body); err != nil {
			t.Fatal(err)
		}
	}
	waitCounted(t, admin, "counter", 1500)
}
