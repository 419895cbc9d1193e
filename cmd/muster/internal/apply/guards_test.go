package apply_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// appFleet runs the app web of the owner prod on h1 and h2. h3 has the label role=staging.
type appFleet struct {
	t   *testing.T
	run func(stdin, command string, args ...string) clitest.Result
	nc  *nats.Conn
}

func appDocument(name, role string) string {
	return fmt.Sprintf("---\napp: %s\nselect: {role: %s}\nconfig: {command: [serve], service: {name: web, address: '127.0.0.1:80'}}\nrollout: {healthy_for: 1s}\n", name, role)
}

func roleDocuments(role string, hives ...string) (documents string) {
	for _, hive := range hives {
		documents += fmt.Sprintf("---\nhive: %s\nlabels: {role: %s}\n", hive, role)
	}
	return documents
}

func withAppFleet(t *testing.T, test func(*testing.T, appFleet)) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		for _, hive := range []string{"h1", "h2", "h3"} {
			muster.Start(t, "hive", "--name", hive, "--nats", url, "--store", t.TempDir(), "--on-change", "true")
		}
		f := appFleet{t, runWith("--nats", url), natstest.Connect(t, url)}
		expectOutput(t, f.run(appDocument("web", "web")+roleDocuments("web", "h1", "h2")+roleDocuments("staging", "h3"), "apply -f - --owner prod"), cli.OK, "web healthy")
		test(t, f)
	})
}

// expectUp checks on which hives web is declared up, after the app has had time to react.
func (f appFleet) expectUp(want string) {
	f.t.Helper()
	<-time.After(5 * time.Second)
	var up []string
	for _, hive := range []string{"h1", "h2", "h3"} {
		if d, err := client.Declare(f.nc).View(f.t.Context(), hive); err == nil && d.Agents["web"].State == wire.Up {
			up = append(up, hive)
		}
	}
	if got := strings.Join(up, " "); got != want {
		f.t.Fatalf("web is up on %q, want %q", got, want)
	}
}

const stopsWeb = "app web: the new labels set the agent offline on h1, h2, which stops the whole app"

func TestApply_LabelsThatStopAnApp(t *testing.T) {
	tier.Slow(t)
	withAppFleet(t, func(t *testing.T, f appFleet) {
		typo := roleDocuments("wbe", "h1", "h2")
		for _, documents := range []string{
			typo, appDocument("web", "web") + typo, roleDocuments("null", "h1", "h2"),
			typo + roleDocuments("web", "h3"),                                // nothing shows that it will work there
			appDocument("web", "front") + roleDocuments("fornt", "h1", "h2"), // a rename with a typo
		} {
			expectOutput(t, f.run(documents, "apply -f - --yes"), cli.Refused, "nothing was changed", stopsWeb, "--prune")
		}
		expectOutput(t, f.run(typo, "apply -f - --diff -o table"), cli.Refused, "label role web → wbe", stopsWeb)
		expectOutput(t, f.run("", "declare label --select role=web --labels role=wbe --yes"), cli.Refused, stopsWeb)
		f.expectUp("h1 h2")

		expectOutput(t, f.run(roleDocuments("wbe", "h1"), "apply -f -"), cli.OK, "web  the new labels set the agent offline on h1\n", `"stops":["web"]`)
		f.expectUp("h2")
		expectOutput(t, f.run("", "declare label h2 --remove role"), cli.Refused, "offline on h2, which stops the whole app")
		expectOutput(t, f.run("", "declare label h2 --remove role --prune"), cli.OK, "warning: app web")
		f.expectUp("")

		// An agent that is not running is no remaining instance.
		expectOutput(t, f.run(roleDocuments("web", "h1", "h2"), "apply -f -"), cli.OK)
		f.expectUp("h1 h2")
		expectOutput(t, f.run("", "declare set h1 web --state offline"), cli.OK)
		expectOutput(t, f.run(roleDocuments("wbe", "h2"), "apply -f -"), cli.Refused, "stops the whole app")
		expectOutput(t, f.run("", "declare set h1 web --state up"), cli.OK)

		// The hives of a former selector run the app too.
		expectOutput(t, f.run(appDocument("web", "front")+roleDocuments("other", "h3"), "apply -f -"), cli.OK, "no hive has the labels")
		expectOutput(t, f.run(typo, "apply -f -"), cli.Refused, stopsWeb)
		f.expectUp("h1 h2")
		for range 2 {
			expectOutput(t, f.run(typo, "apply -f - --prune"), cli.OK)
		}
		f.expectUp("")
		expectOutput(t, f.run("", "app status web"), cli.OK, `"owner":"prod"`)
	})
}

func TestApply_AnotherOwnersApp(t *testing.T) {
	tier.Slow(t)
	withAppFleet(t, func(t *testing.T, f appFleet) {
		const asStaging = "apply -f - --owner staging --prune --yes"
		for _, documents := range []string{
			appDocument("web", "staging"), roleDocuments("staging", "h1"), "hive: h1\nagents: {web: {state: offline}}",
		} {
			expectOutput(t, f.run(documents, asStaging), cli.Conflict, "nothing was changed", "app web belongs to the owner prod, not staging", "--ignore-owner")
		}
		expectOutput(t, f.run("hive: h1\nagents: {web: {state: offline}}", "apply -f - --diff"), cli.OK, "warning: app web: the hives' documents change its agent on h1")
		expectOutput(t, f.run(appDocument("copy", "staging"), asStaging), cli.OK, "warning: the apps copy, web all register the service web")
		f.expectUp("h1 h2")

		expectOutput(t, f.run(appDocument("free", "web"), "apply -f -"), cli.OK)
		expectOutput(t, f.run(appDocument("free", "staging"), asStaging), cli.Conflict, "app free has no owner yet, and --prune would stop it on 2 hives")

		expectOutput(t, f.run(appDocument("web", "staging"), asStaging, "--ignore-owner"), cli.OK)
		f.expectUp("h3")
	})
}
