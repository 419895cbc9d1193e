package client_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"muster/client"
	"muster/runtime/natstest"
)

func TestConnect_UsesOnlyTheContext(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t, natstest.WithoutJetStream(), natstest.With(func(o *server.Options) { o.Authorization = "secret" }))
		file := filepath.Join(t.TempDir(), "app.json")
		// As for the nats tool, a field's case does not matter, and a token is sent beside a user.
		text := `{"URL":"` + node.URL() + `","user":"anna","token":"secret","jetstream_domain":"hub"}`
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("NATS_CONTEXT", file)
		t.Setenv("NATS_URL", natstest.Reserve(t).URL())
		t.Setenv("NATS_TOKEN", "wrong")
		nc, err := client.Connect("")
		if err != nil {
			t.Fatal(err)
		}
		nc.Close()
	})
}
