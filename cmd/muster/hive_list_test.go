package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/functions/declare/census"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// expectTable fails the test unless the command succeeded and printed rows, ignoring the columns' widths.
func expectTable(t *testing.T, r clitest.Result, rows ...string) {
	t.Helper()
	got := strings.Join(strings.Fields(r.Out), " ")
	if want := strings.Join(rows, " "); r.Code != cli.OK || got != want {
		t.Errorf("got exit code %d and\n%s%s\nwant\n%s", r.Code, r.Out, r.Err, strings.Join(rows, "\n"))
	}
}

func TestHiveList_ShowsEveryState(t *testing.T) {
	tier.Slow(t)
	t.Setenv("COLUMNS", "300")
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		run, nc := runWith("--nats", url), natstest.Connect(t, url)
		put := func(bucket, hive, value string) {
			if _, err := nc.Request("$KV."+bucket+"."+hive, []byte(value), 30*time.Second); err != nil {
				t.Fatal(err)
			}
		}
		expectTable(t, run("", "hive list -o table"), "There are no hives.")
		expectTable(t, run("", "hive list"), `{"hives":[]}`)

		expectOutput(t, run("", "declare create --hives list,gone,never,corrupt web --state up"), cli.OK)
		expectOutput(t, run("", "declare label --hives list,labelled --labels role=web,zone=b"), cli.OK)
		muster.Start(t, "hive", "--name", "list", "--nats", url)
		put(wire.BucketReported, "gone", `{"version":"1.2.3\u001b"}`)
		put(wire.BucketReported, "stray", `{}`)
		put(wire.BucketReported, "corrupt", `not JSON`)
		put(wire.BucketReported, "junk", `not JSON`)
		put(wire.BucketLabels, "odd", `not JSON`)
		<-time.After(3*time.Minute + time.Second)

		const head = "HIVE STATE VERSION LABELS PROBLEM"
		labelled := "labelled undeclared for 3 min unknown role=web zone=b the hive has labels, but has never reported"
		inSync := "list in sync " + cli.Release() + " role=web zone=b"
		odd := "odd undeclared for 3 min, needs attention unknown unreadable the hive's record in " + wire.BucketLabels + " cannot be read; the hive has labels, but has never reported"
		expectTable(t, run("", "hive list -o table"), head,
			"corrupt out of sync for 3 min unknown the hive's record in "+wire.BucketReported+" cannot be read, and the hive has stopped reporting",
			`gone silent for 3 min 1.2.3\x1b`,
			"junk undeclared, needs attention unknown the hive's record in "+wire.BucketReported+" cannot be read; silent for 3 min",
			labelled, inSync,
			"never silent for 3 min unknown the hive has never reported",
			odd,
			"stray undeclared unknown silent for 3 min")
		// Unreadable labels might match.
		expectTable(t, run("", "hive list -o table --select role=web --select zone=b"), head, labelled, inSync, odd)
		expectOutput(t, muster.Run("hive", "--nats", url, "list"), cli.OK,
			`{"hive":"list","state":"in_sync","agents":1,"labels":{"role":"web","zone":"b"},"error":"","last_report":"`, `"state":"silent"`, `"since":"`, `"labels_unreadable":true`)
		expectOutput(t, run("", "hive list --select="), cli.Usage, "--select")
	})
}

func TestHiveList_DeadHivesAreShownAndCanBeRemoved(t *testing.T) {
	tier.Slow(t)
	t.Setenv("COLUMNS", "300")
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		run, nc := runWith("--nats", url), natstest.Connect(t, url)
		for key, value := range map[string]string{
			wire.BucketWanted + ".corrupt":   `{"agents":null}`,
			wire.BucketReported + ".corrupt": `{}`,
			wire.BucketReported + ".stray":   `{"agents":{"db":{"state":"up"}}}`,
		} {
			if _, err := nc.Request("$KV."+key, []byte(value), 30*time.Second); err != nil {
				t.Fatal(err)
			}
		}
		expectOutput(t, run("", "declare label --hives typo,stray,unlabelled --labels role=web"), cli.OK)
		expectOutput(t, run("", "declare label unlabelled --remove role"), cli.OK)
		expectOutput(t, run("", "declare status stray"), cli.Refused, "Give each running agent its config", "muster declare history stray")
		<-time.After(3*time.Minute + time.Second)

		const head = "HIVE STATE VERSION LABELS PROBLEM"
		corrupt := "corrupt out of sync for 3 min unknown the hive's record in " + wire.BucketWanted + " cannot be read, and the hive has stopped reporting"
		expectTable(t, run("", "hive list -o table"), head, corrupt,
			"stray undeclared, needs attention unknown role=web its last report listed running agents that are not declared; silent for 3 min",
			"typo undeclared for 3 min unknown role=web the hive has labels, but has never reported")

		for _, hive := range []string{"stray", "typo"} {
			remove := "declare remove " + hive + " --confirm " + hive
			expectOutput(t, run("", remove), cli.Refused, "HiveNotDeclared", "use force")
			expectOutput(t, run("", remove+" --force --id once"), cli.OK, `"changed":true`)
			expectOutput(t, run("", remove+" --force"), cli.Refused, "HiveNotDeclared")
		}
		expectTable(t, run("", "hive list -o table"), head, corrupt)

		// A retry keeps a newer label.
		expectOutput(t, run("", "declare label typo --labels role=db"), cli.OK)
		expectOutput(t, run("", "declare remove typo --confirm typo --force --id once"), cli.OK, `"changed":true`)
		expectOutput(t, run("", "hive list --select role=db"), cli.OK, `"hive":"typo"`)
	})
}

func TestHiveList_AsAReader(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		dir := t.TempDir()
		muster.Run("perms", "--out", dir, "--role=function:all", "--role=operator:o", "--role=reader:r")
		url := natstest.StartConfig(t, clitest.Write(t, filepath.Join(dir, "server.conf"), "host: 127.0.0.1\njetstream {}\ninclude accounts.conf\n")).URL()
		as := func(user string) []string {
			return []string{"--nats", url, "--context", filepath.Join(dir, user+".json")}
		}
		replica := muster.Start(t, append(as("function.all"), "serve", "declare", "--http=127.0.0.1:0")...)
		replica.Ready(t)
		expectOutput(t, runWith(as("operator.o")...)("", "declare label h1 --labels role=web"), cli.OK)
		reader := runWith(as("reader.r")...)
		expectOutput(t, reader("", "hive list"), cli.OK, `"labels":{"role":"web"}`)
		replica.Stop(t)
		if r := reader("", "hive list"); r.Code != cli.Unavailable || r.Out != "" {
			t.Errorf("without a replica: %+v", r)
		}
	})
}

func TestHiveList_UserMayNotSearch(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t, natstest.With(func(o *server.Options) {
			old := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"muster.declare.search"}}}
			o.Users, o.NoAuthUser = []*server.User{{Username: "all"}, {Username: "old", Password: "pw", Permissions: old}}, "all"
		})).URL()
		muster.Serve(t, url)
		run := runWith("--nats", strings.Replace(url, "//", "//old:pw@", 1))
		expectOutput(t, run("", "declare create h1 web --state up"), cli.OK)
		expectOutput(t, run("", "hive list"), cli.OK, `{"hive":"h1","state":"silent","agents":1,"error":"the hive has never reported","since":"`, "labels and versions are unknown")
	})
}

func TestHiveList_OlderOrStaleReplica(t *testing.T) {
	const (
		search = `{"hives":[{"hive":"a","state":"in_sync","labels":{"k":"v"}},{"hive":"b","state":"silent","labels":{}}]}`
		list   = `{"hives":[{"hive":"a"},{"hive":"b"}]}`
		worst  = `"worst":[{"hive":"b","why":"silent","since":"SINCE"}]}`
		fleet  = `{"hives":2,"in_sync":1,"silent":1,` + worst
		head   = "HIVE STATE VERSION LABELS "
	)
	for name, c := range map[string]struct {
		replies        map[string]string // by op
		table, warning string
	}{
		"search without times": {map[string]string{"search": search, "fleet": fleet}, "a in sync unknown k=v b silent for 5 h unknown", "versions and the times"},
		"no search":            {map[string]string{"list": list, "fleet": fleet}, "a in sync unknown unknown b silent for 5 h unknown unknown", "undeclared hives are not listed"},
		"a missed hive":        {map[string]string{"list": list, "fleet": `{"hives":2,"silent":2,` + worst}, "a unknown unknown unknown b silent for 5 h unknown unknown", "some states are unknown"},
		"stale search":         {map[string]string{"search": `{"hives":[],"stale":true}`}, "", "cannot be read"},
		"stale fleet":          {map[string]string{"list": list, "fleet": `{"stale":true}`}, "", "cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				url := natstest.Start(t, natstest.WithoutJetStream()).URL()
				for op, reply := range c.replies {
					reply = strings.Replace(reply, "SINCE", time.Now().Add(-5*time.Hour).Format(time.RFC3339), 1)
					respond(t, url, op, func([]byte) []byte { return []byte(reply) })
				}
				r := muster.Run("hive", "list", "-o", "table", "--nats", url)
				if c.table != "" {
					expectTable(t, r, head+c.table)
				} else if r.Code != cli.Unavailable || r.Out != "" {
					t.Errorf("an outage must be an error: %+v", r)
				}
				expectOutput(t, r, r.Code, c.warning)
			})
		})
	}
}

// respond serves one op of declare.
func respond(t *testing.T, url, op string, handler func(request []byte) []byte) {
	t.Helper()
	nc := natstest.Connect(t, url)
	_, err := nc.Subscribe(wire.Subject(wire.Declare, op), func(m *nats.Msg) { _ = m.Respond(handler(m.Data)) })
	if err != nil || nc.Flush() != nil {
		t.Fatal("subscribe:", err)
	}
}

func TestHiveList_ReadsAllPages(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		const hives = 5000
		var index census.Census
		for i := range hives {
			index.Label(wire.Revision{Key: fmt.Sprint("h", i), Revision: 1, Value: []byte("{}"), Time: time.Now()}, map[string]string{"k": "v"}, true)
		}
		url := natstest.Start(t, natstest.WithoutJetStream()).URL()
		var requests atomic.Int64
		respond(t, url, "search", func(request []byte) []byte {
			var q wire.HiveSearch
			requests.Add(1)
			_ = json.Unmarshal(request, &q) // a failure of either call fails the check below
			reply, _ := json.Marshal(index.Search(q, 1<<20, time.Now()))
			return reply
		})
		r := muster.Run("hive", "list", "-o", "table", "--nats", url)
		if rows := strings.Count(r.Out, "k=v"); r.Code != cli.OK || rows != hives || requests.Load() > hives/500 {
			t.Errorf("exit code %d, %d rows, %d requests: %s", r.Code, rows, requests.Load(), r.Err)
		}
	})
}

func TestIsDaemon(t *testing.T) {
	for line, want := range map[string]bool{
		"": false, "status": false, "hive list": false, "--context c hive -o json list": false,
		"hive": true, "hive --name list": true, "hive --nats list": true, "--context c serve": true,
	} {
		if got := isDaemon(strings.Fields(line)); got != want {
			t.Errorf("muster %s: got %v", line, got)
		}
	}
}
