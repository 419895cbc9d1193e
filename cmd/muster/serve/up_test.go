package serve

import (
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// The embedded server listens on a real socket, so the tests of up run in real time.

// callRetrying runs muster call, and repeats it while a busy machine makes it time out.
func callRetrying(t *testing.T, url string, args ...string) (r clitest.Result) {
	t.Helper()
	natstest.Eventually(t, time.Minute, "an answer to "+args[0], func() bool {
		r = muster.Run(append([]string{"call", "--nats", url, "--timeout=30s"}, args...)...)
		return r.Code != cli.Unavailable
	})
	return r
}

func TestUp(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store")
	args := []string{"up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", store}
	r := muster.Start(t, args...)
	url, http := r.Ready(t)
	natstest.Eventually(t, time.Minute, "/readyz answers 200", func() bool {
		status, _ := get(t, http+"/readyz")
		return status == 200
	})
	if out := r.Out.String(); !regexp.MustCompile("\nready nats="+url+" http="+http+` dns=127\.0\.0\.1:\d+\n$`).MatchString(out) || strings.Count(out, url) < 3 {
		t.Errorf("the suggested commands do not name %s, or follow the ready line:\n%s", url, out)
	}
	if r := callRetrying(t, url, "declare.create.h2.atlas", `{"state":"up"}`, "--id=create"); r.Code != cli.OK {
		t.Fatalf("create: %+v", r)
	}
	muster.InSync(t, "h2", "--nats", url)

	second := muster.Run(args...)
	if second.Code != cli.Fault || !strings.Contains(second.Err, "another muster up") {
		t.Errorf("a second process on the same store: %+v, want exit %d and the cause", second, cli.Fault)
	}
	if code := r.Stop(t); code != cli.OK {
		t.Errorf("stopped with %d, want %d", code, cli.OK)
	}

	again := muster.Start(t, append(args, "--hives", "0")...)
	url, _ = again.Ready(t)
	if r := callRetrying(t, url, "declare.view.h2"); r.Code != cli.OK || !strings.Contains(r.Out, `"atlas":{"state":"up"}`) {
		t.Errorf("after a restart: %+v", r)
	}
}

// Only an empty address falls back to a free port when the default one is taken.
func TestUp_HTTPAddressIsEmptyByDefault(t *testing.T) {
	t.Parallel()
	var up Up
	if _, err := kong.Must(&up).Parse(nil); err != nil || up.HTTP != "" {
		t.Errorf("--http is %q, %v", up.HTTP, err)
	}
}

func TestUp_PortTaken(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r := muster.Run("up", "--listen", l.Addr().String(), "--http", "127.0.0.1:0", "--store", t.TempDir())
	if r.Code != cli.Fault || r.Out != "" || !strings.Contains(r.Err, "\nmuster: start NATS server: ") || !strings.Contains(r.Err, "address already in use") {
		t.Errorf("got %+v, want exit %d and the cause", r, cli.Fault)
	}
	r = muster.Run("up", "--listen", "127.0.0.1:0", "--http", l.Addr().String(), "--store", t.TempDir())
	if r.Code != cli.Fault || !strings.Contains(r.Err, "address already in use") {
		t.Errorf("--http: got %+v, want exit %d and the cause", r, cli.Fault)
	}
}

func TestUp_FailsIfTheStoreCannotBeCreated(t *testing.T) {
	t.Parallel()
	file := clitest.Write(t, filepath.Join(t.TempDir(), "file"), "no folder")
	r := muster.Run("up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", file)
	if r.Code != cli.Fault || r.Out != "" || !strings.Contains(r.Err, "--store") {
		t.Errorf("got %+v, want exit %d and the cause", r, cli.Fault)
	}
}
