package serve

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/edge"
	"muster/internal/network"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
)

func get(t *testing.T, url string) (status int, body string) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: network.Dial}}
	resp, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

func TestServe_StartsBeforeItsServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Reserve(t)
		r := muster.Start(t, "serve", "declare", "declare", "--nats", node.URL(), "--http", "127.0.0.1:0") // a repeated function is served once
		natstest.Eventually(t, 10*time.Second, "an HTTP address in the log", func() bool {
			return strings.Contains(r.Err.String(), "msg=http")
		})
		if out := r.Out.String(); out != "" {
			t.Errorf("before the server is up, the output is %q", out)
		}
		node.Up()
		at, http := r.Ready(t)
		if at != node.URL() {
			t.Errorf("ready at %s, want %s", at, node.URL())
		}
		if status, body := get(t, http+"/readyz"); status != 200 || !strings.Contains(body, `"ready":true`) {
			t.Errorf("/readyz: %d %s", status, body)
		}
		if status, body := get(t, http+"/livez"); status != 200 || body != "ok\n" {
			t.Errorf("/livez: %d %s", status, body)
		}
		if code := r.Stop(t); code != cli.OK {
			t.Errorf("stopped with %d, want %d", code, cli.OK)
		}
		if out := r.Out.String(); strings.Count(out, "\n") != 1 {
			t.Errorf("more than the ready line on standard output:\n%s", out)
		}
	})
}

func TestServe_StopsWithoutAServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := muster.Start(t, "serve", "--nats", natstest.Reserve(t).URL(), "--http", "127.0.0.1:0")
		natstest.Eventually(t, 10*time.Second, "the process is serving", func() bool { return strings.Contains(r.Err.String(), "msg=serving") })
		began := time.Now()
		if code := r.Stop(t); code != cli.OK || time.Since(began) > 3*time.Second {
			t.Errorf("stopped with %d after %v, want %d within 3s", code, time.Since(began), cli.OK)
		}
	})
}

func TestHTTP_OnlyTheDefaultAddressFallsBack(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		args := []string{"serve", "--nats", natstest.Start(t).URL()}
		if _, http := muster.Start(t, args...).Ready(t); http != "http://"+HTTPDefault {
			t.Errorf("HTTP at %s, want the default address", http)
		}

		second := muster.Start(t, args...)
		_, http := second.Ready(t)
		if http == "http://"+HTTPDefault || !strings.Contains(second.Err.String(), "taken") {
			t.Errorf("HTTP at %s, want another address and a log line about it", http)
		}
		if status, _ := get(t, http+"/livez"); status != 200 {
			t.Errorf("/livez: %d", status)
		}

		third := muster.Start(t, append(args, "--http", HTTPDefault)...)
		if code := third.Wait(t, time.Second); code != cli.Fault || !strings.Contains(third.Err.String(), "address already in use") {
			t.Errorf("an explicit address that is in use: exit %d, want %d and the cause", code, cli.Fault)
		}
	})
}

// muster runs a command line with this package's commands and the others that the tests need.
var muster = clitest.Of[struct {
	Serve Command      `cmd:""`
	Up    Up           `cmd:""`
	Call  call.Command `cmd:""`
	Hive  edge.Hive    `cmd:""`
}](kong.Vars(builtin.Vars()))

func TestMain(m *testing.M) { clitest.Main(m, nil) }
