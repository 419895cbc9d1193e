package board

import (
	"bufio"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/cmd/muster/board/internal/pages"
	"muster/cmd/muster/glance"
	"muster/runtime/spec"
	"muster/wire"
)

func TestPages_ShowAndLinkTheirObjects(t *testing.T) {
	withBoard(t, "h1", func(_ *testing.T, f *fixture) {
		for path, texts := range map[string][]string{
			"/":              {`<a href="hives/h1">h1</a>`, `href="./services"`},
			"/hives":         {`href="./hives/h1"`, `action="./hives"`, "1 in total", `data-events="./events/hives"`},
			"/hives/?name=h": {`href="./hives/h1"`, "1 found"},
			"/hives/h1": {
				"out of sync", `href="../hives?label=role%3Dweb"`, "<div>42</div>", `href="../rollouts/web-2"`, `href="../assets/board.css"`,
				"web: paused → up", "web: env.A &#34;1&#34; → &#34;h1&#34;", "web: added as paused", `<details id="config-web">`,
			},
			"/apps/web":       {`href="../rollouts/web-2"`, `href="../hives/h1"`, `value="2" max="3"`, `value="1" max="3"`},
			"/rollouts/web-2": {`href="../apps/web"`, `href="../hives/h1"`, `aria-label="failed" value="1" max="3"`},
			"/racks/r1":       {"held up", `aria-label="shares stored" value="1" max="2"`, `aria-label="epoch committed" value="0"`},
			"/services/api":   {"stale", "last known backends", "dns"},
			"/functions":      {`href="./functions/shop"`, "unhealthy", "1 MiB of 1 GiB"},
			"/functions/shop": {"<dd>17</dd>", "next tick", "And 2 more:", "<div>stored</div>", "!&#34;note&#34;", "muster function history shop"},
		} {
			f.expect(path, http.StatusOK, append(texts, "</html>", `!="/`)...)
		}
	})
}

func TestPages_EscapeUserText(t *testing.T) {
	const text = "\"><img src=x>\r\n\nevent: ages\u202e"
	withBoard(t, text, func(_ *testing.T, f *fixture) {
		for _, path := range objectPaths {
			f.expect(path, http.StatusOK, "&lt;img src=x&gt;", "!<img", "!\nevent:", "!\u202e", "</html>")
		}
		for _, field := range []string{"name", "label"} {
			f.expect("/hives?"+field+"="+url.QueryEscape(text), http.StatusBadRequest, `value="&#34;&gt;&lt;img`, "!<img")
		}
	})
}

func TestPages_InvalidInputSendsNoRequest(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		for _, path := range []string{
			"/hives/*", "/hives/%3E", "/hives/a.b", "/hives/a%20b", "/hives/a/b", "/hives/a%2Fb", "/hives/a%0D%0A", "/racks/-a", "/services/%FF",
			"/rollouts/" + strings.Repeat("a", 65), "/apps/" + strings.Repeat("a", wire.AppNameMax+1), "/apps?after=a.b", "/functions/Shop", "/functions/app",
			"/hives?name=*", "/hives?name=%zz", "/hives?label=role", "/hives?label=a=b=c", "/hives?label=a=1&label=a=2",
		} {
			f.expect(path, http.StatusBadRequest, "invalid", "<nav>", "!<script")
			f.expect("/events"+path, http.StatusBadRequest, "invalid")
		}
		f.expect("/hives/a/b", http.StatusBadRequest, `href="../../assets/board.css"`)
		if requests := f.takeRequests(); len(requests) > 0 {
			t.Errorf("requests were sent: %q", requests)
		}
	})
}

func TestPages_UnknownNames(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		for _, c := range []struct {
			path, subject string
			reply         any
		}{
			{"/hives/h", "declare.status.h", wire.Errorf(wire.HiveNotDeclared, "")}, // the search finds h1
			{"/apps/a", "app.status.a", wire.Errorf(wire.AppNotFound, "")},
			{"/rollouts/a", "rollout.status.a", wire.Errorf(wire.RolloutNotFound, "")},
			{"/racks/a", "join.status.a", wire.RackStatus{State: "uninitialized"}},
			{"/functions/a", "registry.status.a", wire.Errorf(wire.RecordNotFound, "")},
			{"/services/a", "resolve.lookup.a", wire.Errorf(wire.ServiceNotFound, "")},
		} {
			f.reply(c.subject, c.reply)
			f.expect(c.path, http.StatusNotFound, "not found", "has this name")
			f.reply(c.subject, wire.Errorf(wire.Unavailable, "JetStream does not respond"))
			f.expect(c.path, http.StatusServiceUnavailable, "Status unknown since", "JetStream does not respond", "!not found")
			f.reply(c.subject, wire.Errorf(wire.CorruptRecord, "cannot decode it"))
			f.expect(c.path, http.StatusOK, "unreadable", "cannot decode it")
		}
	})
}

func TestHivePage_WithoutDeclaration(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		f.reply("declare.status.h1", wire.Errorf(wire.HiveNotDeclared, ""))
		f.expect("/hives/h1", http.StatusOK, "undeclared", "role=web")
		f.reply("declare.status.h2", wire.Errorf(wire.HiveNotDeclared, "").With("age_ms", 10.0).With("undeclared", []any{"db"}))
		f.expect("/hives/h2", http.StatusOK, "runs agents", "<code>db</code>")
		// A stale index cannot rule out that the hive has labels.
		f.reply("declare.search", wire.HivesFound{Stale: true})
		f.reply("declare.status.h3", wire.Errorf(wire.HiveNotDeclared, ""))
		f.expect("/hives/h3", http.StatusServiceUnavailable, "Status unknown since")
	})
}

func TestFunctionPage_ListsNoTimersOfALargeBucket(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		f.reply("registry.status.shop", wire.FunctionStatus{CustomFunction: wire.CustomFunction{Bytes: 1 << 30}})
		f.expect("/functions/shop", http.StatusOK, "muster function timers shop", "!No timers")
		if requests := strings.Join(f.takeRequests(), " "); strings.Contains(requests, "registry.timers") {
			t.Errorf("requests: %s", requests)
		}
	})
}

func TestFunctionPage_ShowsADeployment(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		f.reply("registry.status.shop", wire.FunctionStatus{CustomFunction: wire.CustomFunction{Deployment: &wire.Deployment{
			Live: 1, Versions: []wire.FunctionVersion{{Number: 1}, {Number: 2, By: "<ann>", RolledBack: true}}, Grants: wire.FunctionGrants{Secrets: []string{"key"}},
			Nodes: []wire.FunctionNode{{Node: "n3", State: wire.NodeUnreachable}},
		}}})
		f.expect("/functions/shop", http.StatusOK, "unreachable", "rolled back", "&lt;ann&gt;", "--secrets key")
	})
}

func TestOverview_LinksHealthyFunctions(t *testing.T) {
	summary := glance.Summary{Sections: []glance.Section{{Title: "functions", Counts: []spec.Count{{State: "healthy (ipam, shop)", N: 2}}}}}
	var out strings.Builder
	err := writeOverviewEvents(&out, frame{Kinds: pages.Kinds()}, glance.Summary{}, summary)
	if want := `</b> healthy (<a href="functions/ipam">ipam</a>, <a href="functions/shop">shop</a>)</li>`; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("%v: %s", err, &out)
	}
}

var noColour = []string{`!class="well"`, `!class="wrong"`, `!class="under_way"`}

func TestPages_OutageKeepsTheLastKnownState(t *testing.T) {
	withBoard(t, "last known text", func(_ *testing.T, f *fixture) {
		for _, path := range objectPaths {
			f.expect(path, http.StatusOK, "!Status unknown")
		}
		time.Sleep(time.Minute)
		since := "Status unknown since " + glance.Clock(time.Now())
		f.change(func() { f.outage = &glance.Staleness{Since: time.Now(), Why: "NATS is unreachable"} })
		for range 2 {
			time.Sleep(10 * time.Second)
			for _, path := range objectPaths {
				f.expect(path, http.StatusOK, append(noColour, since, "NATS is unreachable", "last known text")...)
			}
		}
		f.expect("/hives?name=other", http.StatusServiceUnavailable, since, "No earlier state is known", "!found")
		f.change(func() { f.outage = nil })
		time.Sleep(glance.PollInterval)
		f.expect("/hives/h1", http.StatusOK, "!Status unknown", `class="wrong"`)
	})
}

func TestPages_OutageIsNeverAnEmptyList(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		f.reply("app.list", wire.Apps{})
		f.expect("/apps", http.StatusOK, "There are no apps.")
		f.reply("app.list", nil)
		since := "Status unknown since " + glance.Clock(time.Now())
		for range 2 {
			f.expect("/apps", http.StatusOK, since, "Not known.", "!There are no")
			time.Sleep(15 * time.Second)
		}
		// No load has shown that the failure lasted, so a much later one is a new outage.
		time.Sleep(time.Hour)
		f.expect("/apps", http.StatusOK, "Status unknown since "+glance.Clock(time.Now()))

		f.reply("declare.search", wire.HivesFound{Stale: true, Total: 1, Hives: []wire.HiveFound{{Hive: "h7", State: wire.HiveInSync}}})
		f.expect("/hives", http.StatusOK, append(noColour, "cannot read its buckets", "h7")...)
	})
}

func TestHivePage_SectionsFailSeparately(t *testing.T) {
	withBoard(t, "x", func(_ *testing.T, f *fixture) {
		history := f.replies["declare.history.h1"]
		f.reply("declare.history.h1", nil)
		f.expect("/hives/h1", http.StatusOK, `<div id="banner" class="wrong">`, `id="recent-changes" class="unknown"`, "!No changes")
		f.reply("declare.history.h1", history)
		f.expect("/hives/h1", http.StatusOK, "!Status unknown")
		f.reply("declare.history.h1", nil)
		f.expect("/hives/h1", http.StatusOK, "Status unknown since", "added as paused")
	})
}

func TestLists_Paging(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		f.reply("declare.search", wire.HivesFound{Total: 99, Next: "h1", Hives: []wire.HiveFound{{Hive: "h1"}}})
		f.expect("/hives?name=+H&label=zone%3Da+role%3Dweb", http.StatusOK,
			"99 found", `href="./hives?after=h1&amp;label=role%3Dweb%2Czone%3Da&amp;name=H">Next page`, "!First page")
		f.reply("declare.search", wire.HivesFound{Total: 99})
		f.expect("/hives?name=H&after=h1", http.StatusOK, `href="./hives?name=H">First page`, "no more hives", "!Next page")
		f.reply("resolve.services", wire.Services{Next: "b"})
		f.expect("/services?after=a", http.StatusOK, `href="./services?after=b">Next page`)
		want := []string{
			`declare.search {"name":"H","select":{"role":"web","zone":"a"},"limit":50}`,
			`declare.search {"name":"H","after":"h1","limit":50}`,
			`resolve.services {"after":"a","limit":50}`,
		}
		if got := f.takeRequests(); !slices.Equal(got, want) {
			t.Errorf("requests: %q, want %q", got, want)
		}
	})
}

func TestEvents_SendContentOnlyAfterAChange(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		r, err := f.get("/events/rollouts/web-2")
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		lines := bufio.NewScanner(r.Body)
		expect := func(event, text string) {
			t.Helper()
			var got string
			for lines.Scan() && lines.Text() != "" {
				got += lines.Text()
			}
			if !strings.HasPrefix(got, "event: "+event) || !strings.Contains(got, text) {
				t.Fatalf("want a %s event with %q, got: %s", event, text, got)
			}
		}
		expect("content", `href="../hives/h1"`)
		expect("ages", `"progress"`)
		expect("ages", `"progress"`)
		f.change(func() { f.replies["rollout.status.web-2"] = wire.RolloutStatus{State: wire.RolloutReturned} })
		expect("content", "rolled back")
	})
}

func TestPages_ViewersShareRequests(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		for range maxViewers {
			r, err := f.get("/events/rollouts/web-2")
			if err != nil {
				t.Fatal(err)
			}
			defer r.Body.Close()
		}
		f.expect("/events/hives", http.StatusServiceUnavailable, "limit")
		const periods = 3
		time.Sleep(periods*glance.PollInterval + time.Millisecond)
		if n := len(f.takeRequests()); n != 1+periods {
			t.Errorf("%d requests in %d periods, want one at the start and one per period", n, periods)
		}
	})
}

func TestPages_ConcurrentRequestsAreBounded(t *testing.T) {
	withBoard(t, "x", func(t *testing.T, f *fixture) {
		f.change(func() { f.delay = time.Hour })
		var viewers sync.WaitGroup
		for i := range maxPageRequests {
			viewers.Go(func() {
				f.expect(fmt.Sprintf("/services/s%d", i), http.StatusServiceUnavailable, "Status unknown since")
			})
		}
		time.Sleep(time.Second)
		f.expect("/services/api", http.StatusServiceUnavailable, "concurrent requests")
		viewers.Wait()
		if f.mostBusy > 8 {
			t.Errorf("%d concurrent requests", f.mostBusy)
		}
	})
}
