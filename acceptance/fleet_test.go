package acceptance

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/glance"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

// storeHives writes a record for each of the given number of hives, as fast as possible.
func storeHives(t testing.TB, nc *nats.Conn, bucket string, n int, value func(i int) string) {
	t.Helper()
	for i := range n {
		subject := wire.KeySubject(bucket, fmt.Sprintf("h%06d", i))
		var err error
		if i%500 == 0 || i == n-1 {
			_, err = nc.Request(subject, []byte(value(i)), startLimit)
		} else {
			err = nc.Publish(subject, []byte(value(i)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func webIsUp(int) string { return `{"agents":{"web":{"state":"up"}}}` }

// waitStatusOutput waits until `muster status` exits with the given code and its output matches
// every pattern.
func waitStatusOutput(t *testing.T, args []string, code int, patterns ...string) (out string) {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Logf("muster status printed:\n%s", out)
		}
	}()
	natstest.Eventually(t, startLimit, fmt.Sprintf("muster status exits with %d and prints %q", code, patterns), func() bool {
		p := launch(t, args...)
		ended := p.waitExit(startLimit)
		out = p.out.String()
		return ended == code && !slices.ContainsFunc(patterns, func(s string) bool { return !regexp.MustCompile(s).MatchString(out) })
	})
	return out
}

func (p *program) boardURL() string {
	return regexp.MustCompile(`(?m)^board=(\S+)$`).FindStringSubmatch(p.out.String())[1]
}

func (p *program) waitBoardText(text string) {
	p.t.Helper()
	natstest.Eventually(p.t, startLimit, "the board shows "+text, func() bool {
		_, page := fetch(p.t, p.boardURL())
		return strings.Contains(page, text)
	})
}

func TestFleet_OnTwoReplicas(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replicas := []*program{serveProcess(t, s.URL(), "declare"), serveProcess(t, s.URL(), "declare")}
		nc := natstest.Connect(t, s.URL())
		storeHives(t, nc, wire.BucketWanted, 100, webIsUp) // enough to trigger a scan
		storeHives(t, nc, wire.BucketLabels, 100, func(int) string { return `{"labels":{"zone":"a"}}` })
		storeHives(t, nc, wire.BucketReported, 100, func(int) string { return `{}` })
		for i := range 20 {
			hive := fmt.Sprintf("n%02d", i)
			set := mustRequest(t, nc, "muster.declare.set."+hive+".web", stateBody("up"), wire.HeaderRequestID, hive).mustSucceed(t)
			mustRequest(t, nc, "muster.declare.label."+hive, `{"labels":{"zone":"b"}}`).mustSucceed(t)
			var page wire.Hives
			mustRequest(t, nc, "muster.declare.list", `{"select":{"zone":"b"}}`).mustDecode(t, &page)
			if len(page.Hives) != i+1 || page.Hives[i].Revision != set.Revision {
				t.Fatalf("right after %s was declared and labelled: %+v", hive, page)
			}
		}
		mustRequest(t, nc, "muster.declare.remove.h000000", `{"confirm":"h000000","force":true}`).mustSucceed(t)
		storeHives(t, nc, wire.BucketReported, 1, webIsUp) // the removed hive keeps reporting
		for _, p := range replicas {
			natstest.Eventually(t, startLimit, "the gauge counts them", func() bool {
				_, text := p.get("/metrics")
				return strings.Contains(text, "muster_hives{state=\"in_sync\"} 0\nmuster_hives{state=\"off\"} 99\nmuster_hives{state=\"silent\"} 20\n")
			})
		}
		s.DisableJetStream()
		natstest.Eventually(t, startLimit, "without JetStream the answer is the last one, and stale", func() bool {
			var f wire.Fleet
			mustRequest(t, nc, "muster.declare.fleet", "").mustDecode(t, &f)
			return f.Stale && f.AgeMS > 0 && f.Hives == 119 && len(f.Worst) == 100
		})
	})
}

// A user of the first release may neither scan nor read labels.
func TestFleet_ListWithAUserOfTheFirstRelease(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		first := spec.RequiredPermissionsOf(builtin.Values(), wire.Inbox(replicaUser))
		s := serverWithUsers(t, "{user: root, password: less}\n"+userConfig(replicaUser, permissions{publish: first.Publish, subscribe: first.Subscribe}, true))
		serveAs(t, strings.Replace(s.URL(), "//", "//"+replicaUser+":less@", 1), "declare")
		nc := natstest.Connect(t, s.URL(), nats.UserInfo("root", "less"))
		for _, n := range []int{100, 150} {
			storeHives(t, nc, wire.BucketWanted, n, webIsUp)
			var page wire.Hives
			if mustRequest(t, nc, "muster.declare.list", "").mustDecode(t, &page); len(page.Hives) != n {
				t.Errorf("%d of %d hives", len(page.Hives), n)
			}
		}
		if a := mustRequest(t, nc, "muster.declare.list", `{"select":{"zone":"b"}}`); a.mustFailWith(t, wire.Unavailable).Details["reason"] != wire.PermissionDenied {
			t.Errorf("with select: %s", a.raw)
		}
	})
}

func TestStatus_OfABrokenFleet(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replica, nc := serveProcess(t, s.URL(), "--board", "127.0.0.1:0"), natstest.Connect(t, s.URL())
		status := []string{"status", "--nats", s.URL()}
		waitStatusOutput(t, status, 0, "^All is well", "hives +none", `replicas +1 of \d\S+ \(declare`)
		launch(t, "hive", "--nats", s.URL(), "--name", "h1", "--on-change", "echo '<b>disk full' >&2; exit 3")
		mustRequest(t, nc, "muster.declare.set.h1.web", stateBody("up")).mustSucceed(t)
		storeHives(t, nc, wire.BucketWanted, 1000, webIsUp)
		mustRequest(t, nc, "muster.join.start.r1", joinBody("172.20.15.22", serials(2)...)).mustDecode(t, &wire.JoinStarted{})
		mustRequest(t, nc, "muster.resolve.define.web", `{"leases":{}}`).mustDecode(t, &wire.ServiceDefined{})
		if err := nc.Publish("muster.trigger.declare.set.h1.a", []byte("no event")); err != nil {
			t.Fatal(err)
		}
		waitStatusOutput(t, status, 1, "hives +1000 silent, 1 out of sync\n +h1 +out of sync .*disk full", "muster declare status h1", "and 996 more: muster declare fleet",
			"r1 +held up", "muster join status r1", "web +empty", "muster resolve lookup web", "dead triggers +1 failed", "muster dead list")
		replica.waitBoardText("&lt;b&gt;disk full")

		watch := launch(t, append(status, "--watch", "-o", "json")...)
		waitSummary := func(what string, ok func(p glance.Summary) bool) {
			t.Helper()
			natstest.Eventually(t, startLimit, what, func() bool {
				var p glance.Summary
				all := slices.Collect(strings.Lines(watch.out.String()))
				return len(all) > 0 && json.Unmarshal([]byte(all[len(all)-1]), &p) == nil && ok(p)
			})
		}
		waitSummary("--watch has the hives first", func(p glance.Summary) bool { return p.Sections[0].Trouble() == "1000 silent, 1 out of sync" })
		s.Stop()
		waitSummary("--watch is disconnected, and keeps the last findings", func(p glance.Summary) bool {
			return p.Blind != nil && p.Grade == glance.Unknown && len(p.Sections[0].Findings) > 0
		})
		replica.waitBoardText("Status unknown since")
		waitStatusOutput(t, status, 5)
		replica.signal(syscall.SIGKILL)
		s.Up()
		waitSummary("--watch sees again, and misses the replica", func(p glance.Summary) bool { return strings.HasSuffix(p.Sections[0].Trouble(), "not served") })
		watch.signal(syscall.SIGINT)
		if code := watch.waitExit(startLimit); code != 0 {
			t.Errorf("--watch exits with %d", code)
		}
	})
}

func TestStatus_AcrossAccounts(t *testing.T) {
	tier.Slow(t)
	for _, format := range []string{"conf", "jwt"} {
		t.Run(format, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				s := startAuthServer(t, format, "", "function:all", "operator", "reader", "trigger")
				for range 2 {
					p := launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0", "--board", "127.0.0.1:0")...)
					p.waitReady()
					p.waitBoardText("All is well")
				}
				waitStatusOutput(t, s.argsAs("operator.operator", "status"), 0, "replicas +2 of")
				waitStatusOutput(t, s.argsAs("reader.reader", "status"), 0, "replicas +2 of", `^All is well\.`, "storage +1 server limit")
				waitStatusOutput(t, s.argsAs("trigger.trigger", "status"), 1, "hives +not known\n.*permission denied.*muster perms")
			})
		})
	}
}

// TestStatus_Document runs the commands of docs/status.md and compares their output, except for
// ages and the build.
func TestStatus_Document(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	up := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", t.TempDir(), "--sleds", "0")
	url, _ := up.waitReady()
	varies := regexp.MustCompile(`\d+ s\b|\+\S+|\s`)
	for _, s := range readDocCommands(t, "../docs/status.md") {
		natstest.Eventually(t, startLimit, s.command+" prints what the page shows", func() bool {
			return varies.ReplaceAllString(runDocCommand(t, s.command, url), "") == varies.ReplaceAllString(s.output, "")
		})
	}
	up.waitBoardText("Hives need attention")
}
