package serve

import (
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
)

func TestUp(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	args := []string{"up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", store}
	r := muster.Start(t, args...)
	url, http := r.Ready(t)
	if status, body := get(t, http+"/readyz"); status != 200 {
		t.Errorf("/readyz: %d %s", status, body)
	}
	if out := r.Out.String(); !regexp.MustCompile("\nready nats="+url+" http="+http+` dns=127\.0\.0\.1:\d+\n$`).MatchString(out) || strings.Count(out, url) < 3 {
		t.Errorf("what it says to try does not name %s, or comes after the line that says ready:\n%s", url, out)
	}
	if r := muster.Run("call", "--nats", url, "declare.create.h2.atlas", `{"state":"up"}`); r.Code != cli.OK {
		t.Fatalf("create: %+v", r)
	}
	muster.InSync(t, "h2", "--nats", url)

	second := muster.Run(args...)
	if second.Code != cli.Fault || !strings.Contains(second.Err, "another muster up") {
		t.Errorf("a second one on the same store: %+v, want exit %d and why", second, cli.Fault)
	}
	if code := r.Stop(t); code != cli.OK {
		t.Errorf("stopped with %d, want %d", code, cli.OK)
	}

	again := muster.Start(t, append(args, "--hives", "0")...)
	url, _ = again.Ready(t)
	if r := muster.Run("call", "--nats", url, "declare.view.h2"); r.Code != cli.OK || !strings.Contains(r.Out, `"atlas":{"state":"up"}`) {
		t.Errorf("after a restart: %+v", r)
	}
}

func TestUp_PortTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	begin := time.Now()
	r := muster.Run("up", "--listen", l.Addr().String(), "--http", "127.0.0.1:0", "--store", t.TempDir())
	if r.Code != cli.Fault || r.Out != "" || !strings.Contains(r.Err, "\nmuster: start NATS server: ") || !strings.Contains(r.Err, "address already in use") {
		t.Errorf("got %+v, want exit %d and why", r, cli.Fault)
	}
	if took := time.Since(begin); took > 5*time.Second {
		t.Errorf("took %v to say so", took)
	}
}

func TestUp_StoreThatCannotBe(t *testing.T) {
	file := clitest.Write(t, filepath.Join(t.TempDir(), "file"), "no folder")
	r := muster.Run("up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", file)
	if r.Code != cli.Fault || r.Out != "" || !strings.Contains(r.Err, "--store") {
		t.Errorf("got %+v, want exit %d and why", r, cli.Fault)
	}
}
