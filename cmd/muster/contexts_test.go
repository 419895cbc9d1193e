package main

import (
	"path/filepath"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
)

// The bench command is left out because it needs real time. Its own tests cover --context.
func TestConnection_EveryCommandTakesContexts(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.With(func(o *server.Options) { o.Username, o.Password = "anna", "secret" }))
		home := t.TempDir()
		t.Setenv("XDG_CONFIG_HOME", home)
		clitest.Write(t, filepath.Join(home, "nats", "context", "fleet.json"), `{"url":"`+node.URL()+`","user":"anna","password":"secret"}`)

		muster.Start(t, "serve", "--context", "fleet", "--http", "127.0.0.1:0").Ready(t)
		muster.Start(t, "hive", "--context", "fleet", "--name", "h1")
		if r := muster.Run("call", "--context", "fleet", "declare.set.h1.atlas", `{"state":"up"}`); r.Code != cli.OK {
			t.Fatalf("call: %+v", r)
		}
		muster.InSync(t, "h1", "--context", "fleet")
		if r := muster.Run("call", "--nats", node.URL(), "declare.view.h1"); r.Code != cli.Unavailable {
			t.Errorf("a stranger got in: %+v", r)
		}
	})
}
