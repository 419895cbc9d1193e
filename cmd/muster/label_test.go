package main

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/cli"
	"muster/runtime/natstest"
)

// An installation that predates apps has none to stop.
func TestLabel_WithoutTheAppFunction(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Start(t, "serve", "declare", "--nats", url, "--http=127.0.0.1:0").Ready(t)
		run := runWith("--nats", url)
		expectOutput(t, run("", "declare label h1 --labels role=web"), cli.OK)
		expectOutput(t, run("hive: h1\nlabels: {role: db}", "apply -f -"), cli.OK, "1 changed")
	})
}

// The app function is running, but the user's permissions predate it.
func TestLabel_UserMayNotReadApps(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t, natstest.With(func(o *server.Options) {
			old := &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{"muster.declare.>"}}}
			o.Users, o.NoAuthUser = []*server.User{{Username: "all"}, {Username: "old", Password: "pw", Permissions: old}}, "all"
		})).URL()
		muster.Serve(t, url)
		run := runWith("--nats", strings.Replace(url, "//", "//old:pw@", 1))
		expectOutput(t, run("", "declare label h1 --labels role=web"), cli.OK, `"changed":true`)
	})
}
