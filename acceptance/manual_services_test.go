package acceptance

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"muster/internal/testing/checkout"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// servicesBlock returns the block of docs/services.md that contains a text, after applying
// replacements, which alternate old and new strings.
func servicesBlock(t *testing.T, text string, replacements ...string) string {
	t.Helper()
	page, err := os.ReadFile("../docs/services.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if block := m[1]; strings.Contains(block, text) {
			for i := 0; i < len(replacements); i += 2 {
				if !strings.Contains(block, replacements[i]) { // otherwise the example would not use the test's servers
					t.Fatalf("%q is not in\n%s", replacements[i], block)
				}
			}
			return strings.NewReplacer(replacements...).Replace(block)
		}
	}
	t.Fatalf("no block has %q", text)
	return ""
}

// startBackendProgram runs an example program from the page and waits until it is registered. stop
// terminates it and checks that it deregisters.
func startBackendProgram(t *testing.T, url string, args ...string) (stop func()) {
	t.Helper()
	p, nc := newProgram(t), natstest.Connect(t, url)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(p.cmd.Env, "NATS_URL="+url), p.out, p.err
	p.cmd = cmd
	p.start()
	waitBackendAt(t, nc, "web", "10.0.0.5:8080")
	return func() {
		deregistered := expectDeregistration(t, nc, "web")
		p.signal(syscall.SIGTERM)
		p.waitExit(startLimit)
		deregistered()
	}
}

// Examples that need more than Go and a shell are tested in manual_services_long_test.go.
func TestServicesDocument(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := natstest.Start(t).URL()
	startResolve(t, url, "resolve")
	web := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer web.Close()
	startBackendProgram(t, url, "sh", "-c", servicesBlock(t, "./server", "muster ", "exec "+musterBinary()+" ", "http://127.0.0.1:8080", web.URL, "./server", "sleep 60"))()
	startBackendProgram(t, url, "sh", "-c", servicesBlock(t, "trap", "nats req", musterBinary()+" call"))()
}

// Package client imports no server, metrics, DNS or tracing library.
func TestClient_ImportsLittle(t *testing.T) {
	t.Parallel()
	out, err := checkout.Go("list", "-deps", "muster/client").Output()
	if heavy := regexp.MustCompile(`nats-server|prometheus|miekg|opentelemetry|protobuf|muster/functions`).Find(out); err != nil || heavy != nil {
		t.Errorf("client imports %s: %v", heavy, err)
	}
}
