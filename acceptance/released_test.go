package acceptance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/functions/join"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// addedSince matches the reply fields that were added after the releases.
var addedSince = strings.NewReplacer(`,"observed_at":null,"restarts":0,"since":null`, "")

// TestReleased_Stored has a release store every kind of record, and compares the current binary's
// replies with those of the release.
func TestReleased_Stored(t *testing.T) {
	tier.Slow(t)
	eachRelease(t, releasedStored)
}

func releasedStored(t *testing.T, _, file string) {
	s := startServers(t, 1)[0]
	nc := natstest.Connect(t, s.url)
	old := launchReleased(t, file, "serve", "--nats", s.url, "--http", "127.0.0.1:0")
	old.waitReady()
	sleds := serials(3)
	for _, serial := range sleds {
		startSled(t, s.url, serial, t.TempDir())
		waitIdentity(t, nc, serial, "answers", func(wire.Identity) bool { return true })
	}
	for _, r := range []request{
		{subject: "muster.declare.apply.h1", body: `{"agents":{"a":{"state":"up"},"b":{"state":"paused"},"c":{"state":"destroyed"}}}`},
		{subject: "muster.declare.set.h1.d", body: stateBody("offline"), headers: []string{wire.HeaderRequestID, "kept"}},
		{subject: "muster.declare.set.h2.a", body: stateBody("up")},
		{subject: "muster.resolve.define.fixed", body: `{"static":{"x0":"[fd00::1]:80"}}`},
		{subject: "muster.resolve.define.leased", body: `{"leases":{}}`},
		{subject: "muster.resolve.register.web.w1", body: `{"address":"[fd00::1]:80","ttl":"1h"}`},
		{subject: "muster.join.start.r1", body: joinBody("172.20.15.22", sleds...)},
	} {
		mustRequest(t, nc, r.subject, r.body, r.headers...).mustSucceed(t)
	}
	openBucket(t, nc, wire.BucketWanted).put("h3", `{"note":{"by":"hand"},"agents":{"a":{"state":"up","color":[1,2.50]}}}`)
	waitState(t, nc, "r1", join.AwaitingCompletion)
	mustRequest(t, nc, "muster.join.complete.r1", "").mustSucceed(t)
	mustRequest(t, nc, "muster.join.start.r2", rackBody("r2", "172.20.15.22", "2FAKE900", "2FAKE901", "2FAKE902")).mustSucceed(t) // these sleds never start

	// Ages and the trigger's hive are masked. So is a service's revision, which changes once its
	// answer is stored.
	moving := regexp.MustCompile(`"(age_ms|observed_at|reported_at)":("[^"]*"|[0-9]+)`)
	revisions, ofTrigger := regexp.MustCompile(`"revision":[0-9]+`), regexp.MustCompile(`,\{"hive":"h4"[^}]*\}`)
	readAll := func() (all []string) {
		for _, subject := range []string{
			"declare.view.h1", "declare.view.h2", "declare.view.h3", "declare.list", "declare.status.h1", "join.status.r1", "join.network.r1",
			"join.operation.r1", "join.complete.r1", "join.network.r2", "join.racks", "resolve.lookup.fixed", "resolve.lookup.leased",
			"resolve.lookup.web", "resolve.services",
		} {
			a := mustRequest(t, nc, "muster."+subject, "")
			a.mustSucceed(t)
			replyText := moving.ReplaceAllString(addedSince.Replace(string(a.raw)), `"$1":0`)
			if strings.HasPrefix(subject, "resolve.") {
				replyText = revisions.ReplaceAllString(replyText, `"revision":0`)
			}
			all = append(all, subject+" "+ofTrigger.ReplaceAllString(replyText, ""))
		}
		return all
	}
	natstest.Eventually(t, startLimit, "all services are resolved", func() bool { return !strings.Contains(strings.Join(readAll(), ""), `"status":"stale"`) })
	before := readAll()
	old.signal(syscall.SIGTERM)
	if code := old.waitExit(startLimit); code != 0 {
		t.Errorf("the released binary exited with %d", code)
	}
	trigger := nats.NewMsg(wire.TriggerSubject(wire.Declare, "set", "h4", "a")) // stays queued for the next replica
	trigger.Data = []byte(stateBody("up"))
	for name, value := range map[string]string{"specversion": "1.0", "id": "1", "source": "/released", "type": "t"} {
		trigger.Header["ce-"+name] = []string{value}
	}
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.PublishMsg(testContext(t), trigger); err != nil {
		t.Fatal(err)
	}
	events, err := js.Stream(testContext(t), wire.StreamEvents)
	if err != nil {
		t.Fatal(err)
	}
	had := events.CachedInfo().State.LastSeq

	serveProcess(t, s.url)
	after := readAll()
	for end := time.Now().Add(startLimit); !slices.Equal(before, after) && time.Now().Before(end); after = readAll() {
		<-time.After(100 * time.Millisecond)
	}
	for i := range before {
		if before[i] != after[i] {
			t.Errorf("the release replied\n%s\nbut the current binary replies\n%s", before[i], after[i])
		}
	}
	again := mustRequest(t, nc, "muster.declare.set.h1.d", stateBody("offline"), wire.HeaderRequestID, "kept").mustSucceed(t)
	if first := mustRequest(t, nc, "muster.declare.view.h1", "").mustSucceed(t); !again.Changed || again.Revision != first.Revision {
		t.Errorf("a request that the release answered with %d is answered %+v", first.Revision, again)
	}
	var past wire.History
	if mustRequest(t, nc, "muster.declare.history.h2", "").mustDecode(t, &past); len(past.Changes) != 1 || !past.Complete {
		t.Fatalf("the history of what the release stored: %+v", past)
	}
	if undone := mustRequest(t, nc, "muster.declare.undo.h2", fmt.Sprintf(`{"revision":%d}`, past.Changes[0].Revision)).mustSucceed(t); undone.Agents["a"].State != wire.Offline {
		t.Errorf("its change undone: %+v", undone)
	}
	natstest.Eventually(t, startLimit, "the trigger is applied", func() bool {
		a, err := tryRequest(nc, time.Second, "muster.declare.view.h4", "")
		return err == nil && a.failure == nil
	})
	mustRequest(t, nc, "muster.declare.set.h3.b", stateBody("up")).mustSucceed(t)
	value, _ := openBucket(t, nc, wire.BucketWanted).value("h3")
	if !strings.Contains(value, `"note":{"by":"hand"}`) || !strings.Contains(value, `"color":[1,2.50]`) {
		t.Errorf("a directly written value is gone: %s", value)
	}
	var info *jetstream.StreamInfo
	natstest.Eventually(t, startLimit, "there are new events", func() bool {
		info, err = events.Info(testContext(t))
		return err == nil && info.State.LastSeq > had
	})
	if info.State.FirstSeq != 1 {
		t.Errorf("there were %d events, and now %+v", had, info.State)
	}
}

// TestReleased_Beside runs replicas, hives, sleds and callers of a release beside current ones.
func TestReleased_Beside(t *testing.T) {
	tier.Slow(t)
	eachRelease(t, releasedBeside)
}

func releasedBeside(t *testing.T, release, file string) {
	s := startServers(t, 1)[0]
	nc := natstest.Connect(t, s.url)
	old := launchReleased(t, file, "serve", "--nats", s.url, "--http", "127.0.0.1:0")
	old.waitReady()
	today := serveProcess(t, s.url)
	if hasOlderFormat(release) {
		natstest.Eventually(t, startLimit, "the older replica is named", func() bool {
			status, body := today.get("/readyz")
			return status == 200 && strings.Contains(body, release) && strings.Contains(today.err.String(), release)
		})
	}

	did := t.TempDir()
	carry := "echo $MUSTER_AGENT $MUSTER_STATE >> " + did + "/"
	launchReleased(t, file, "hive", "--nats", s.url, "--name", "h1", "--on-change", carry+"h1")
	launch(t, "hive", "--nats", s.url, "--name", "h2", "--on-change", carry+"h2")
	for round, st := range []string{"up", "offline", "paused", "up", "destroyed"} {
		for i := range 8 { // some at either replica
			hive := fmt.Sprintf("h%d", 1+i%2)
			mustRequest(t, nc, fmt.Sprintf("muster.declare.set.%s.a%d", hive, i), stateBody(st), wire.HeaderRequestID, fmt.Sprintf("%d-%d", round, i)).mustSucceed(t)
		}
		for _, hive := range []string{"h1", "h2"} {
			natstest.Eventually(t, startLimit, hive+" is in sync as "+st, func() bool {
				var status hiveSynced
				a := mustRequest(t, nc, "muster.declare.status."+hive, "")
				return a.failure == nil && json.Unmarshal(a.raw, &status) == nil && status.InSync
			})
			if got := readLines(t, filepath.Join(did, hive)); len(got) == 0 || !strings.HasSuffix(got[len(got)-1], " "+st) {
				t.Errorf("%s is in sync as %s and did %q", hive, st, got)
			}
		}
	}
	for i := range 8 { // recreate destroyed agents through either replica
		mustRequest(t, nc, fmt.Sprintf("muster.declare.create.h%d.a%d", 1+i%2, i), stateBody("up")).mustSucceed(t)
	}

	// Join racks with sleds of both versions, with either version as the first peer.
	for n, first := range []bool{true, false} {
		var sleds []string
		for i := range 3 {
			serial := fmt.Sprintf("3FAKE%d%d", n, i)
			sleds = append(sleds, serial)
			if first == (i%2 == 0) {
				launchReleased(t, file, "sled", "--nats", s.url, "--part", "913-0000019", "--serial", serial, "--store", t.TempDir())
			} else {
				startSled(t, s.url, serial, t.TempDir())
			}
			waitIdentity(t, nc, serial, "answers", func(wire.Identity) bool { return true })
		}
		rack := fmt.Sprintf("r%d", n)
		mustRequest(t, nc, "muster.join.start."+rack, rackBody(rack, "172.20.15.22", sleds...)).mustSucceed(t)
		waitState(t, nc, rack, join.AwaitingCompletion)
		mustRequest(t, nc, "muster.join.complete."+rack, "").mustSucceed(t)
	}

	// The release's `muster call` keeps its exit codes.
	for _, c := range []struct {
		args   []string
		code   int
		prints string
	}{
		{[]string{"declare.set.h5.a", stateBody("destroyed")}, 0, `"state":"destroyed"`},
		{[]string{"declare.set.h5.a", stateBody("up")}, 3, `"AgentDestroyed"`},
		{[]string{"declare.set.h5.a", `{"state":"destroyed","if_revision":1}`}, 4, `"RevisionMismatch"`},
		{[]string{"declare.nothing"}, 5, ""},
	} {
		for range 4 { // whichever replica answers
			p := launchReleased(t, file, append([]string{"call", "--nats", s.url}, c.args...)...)
			if code := p.waitExit(startLimit); code != c.code || !strings.Contains(p.out.String()+p.err.String(), c.prints) {
				t.Errorf("call %q: exit %d, want %d: %s%s", c.args, code, c.code, p.out, p.err)
			}
		}
	}

	// One of two current replicas becomes the preferred writer, and nothing is lost when the older
	// one stops.
	changes := startWriteLoad(t, s.url)
	waitBusiest(t, []*program{old, today, serveProcess(t, s.url)})
	old.signal(syscall.SIGTERM)
	natstest.Eventually(t, startLimit, "no older replica is named", func() bool {
		_, body := today.get("/readyz")
		return !strings.Contains(body, release)
	})
	changes.check()
}

// TestReleased_Users runs current processes as users that a release has generated.
func TestReleased_Users(t *testing.T) {
	tier.Slow(t)
	eachRelease(t, releasedUsers)
}

func releasedUsers(t *testing.T, release, file string) {
	s := &authServer{t: t, dir: filepath.Join(t.TempDir(), "users")}
	args := []string{"perms", "--out", s.dir, "--role", "function:all", "--role", "operator", "--role", "reader", "--role", "hive:h1"}
	for _, serial := range serials(3) {
		args = append(args, "--role", "sled:913-0000019:"+serial)
	}
	if code := launchReleased(t, file, args...).waitExit(startLimit); code != 0 {
		t.Fatalf("muster perms: exit %d", code)
	}
	conf := filepath.Join(s.dir, "server.conf")
	if err := os.WriteFile(conf, []byte("jetstream: {}\ninclude accounts.conf\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Node = natstest.StartConfig(t, conf)
	start := func(user string, args ...string) *program {
		return launchReleased(t, musterBinary(), s.argsAs(user, append(args, "--http", "127.0.0.1:0")...)...) // permissions violations are allowed
	}
	replicas, edges := []*program{start("function.all", "serve"), start("function.all", "serve")}, []*program{start("hive.h1", "hive", "--name", "h1")}
	for _, serial := range serials(3) {
		edges = append(edges, start("sled.913-0000019."+serial, "sled", "--part", "913-0000019", "--serial", serial, "--store", t.TempDir()))
	}
	for _, p := range replicas {
		p.waitReady()
	}
	operator, reader := s.connect("operator.operator"), s.connect("reader.reader")
	mustRequest(t, operator, "muster.declare.set.h1.a", stateBody("up"), wire.HeaderRequestID, "once").mustSucceed(t)
	var hives wire.Hives
	if mustRequest(t, reader, "muster.declare.list", "").mustDecode(t, &hives); len(hives.Hives) != 1 {
		t.Errorf("listed: %+v", hives)
	}
	mustRequest(t, operator, "muster.resolve.register.web.w1", `{"address":"[fd00::1]:80"}`).mustSucceed(t)
	mustRequest(t, operator, "muster.join.start.r1", joinBody("172.20.15.22", serials(3)...)).mustSucceed(t)
	waitState(t, reader, "r1", join.AwaitingCompletion)
	mustRequest(t, operator, "muster.join.complete.r1", "").mustSucceed(t)
	natstest.Eventually(t, startLimit, "the hive is in sync and the backend found", func() bool {
		var status hiveSynced
		mustRequest(t, reader, "muster.declare.status.h1", "").mustDecode(t, &status)
		return status.InSync && strings.Contains(string(mustRequest(t, reader, "muster.resolve.lookup.web", "").raw), `"w1"`)
	})
	if release == secondRelease { // its users may not scan the rollouts, which a replica tries once there are many
		a := &fakeFleet{t: t, nc: operator}
		for i := range 20 {
			a.roll(fmt.Sprint("r", i), `{"a":{"state":"up"}}`, `"healthy_for":"0s"`, wire.RolloutDone)
		}
		var list wire.Rollouts
		if a.request("rollout.list", "").mustDecode(t, &list); len(list.Rollouts) != 20 {
			t.Errorf("listed: %+v", list)
		}
	}
	if slices.Contains(releasesFrom(thirdRelease), release) {
		useApp(t, operator, reader)
		status := launchReleased(t, musterBinary(), s.argsAs("reader.reader", "status", "-o", "table")...)
		if status.waitExit(startLimit) > 1 || strings.Contains(status.out.String(), "not served") {
			t.Errorf("status exits with %d:\n%s%s", status.exitCode, status.out, status.err)
		}
		useFile(t, operator, reader)
		useSecret(t, operator, reader)
	}
	for _, p := range edges {
		natstest.Eventually(t, startLimit, p.cmd.Args[1]+" is ready", func() bool { status, _ := fetch(t, p.httpAddress()+"/readyz"); return status == 200 })
	}

	mayHaveAllPermissions := release == fourthRelease
	for _, p := range replicas {
		natstest.Eventually(t, startLimit, "the replica is ready, and names any missing permissions", func() bool {
			status, body := p.get("/readyz")
			return status == 200 && (mayHaveAllPermissions || strings.Contains(body, "run muster perms again"))
		})
		if p.signal(syscall.SIGTERM); p.waitExit(startLimit) != 0 {
			t.Error("a replica did not stop gracefully")
		}
	}
}

// hiveSynced is the part of the declare.status reply that these tests read.
type hiveSynced struct {
	InSync bool `json:"in_sync"`
}
