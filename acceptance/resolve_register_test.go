package acceptance

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	goruntime "runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// waitText waits until the buffer contains text.
func (o *syncBuffer) waitText(t *testing.T, text string) {
	t.Helper()
	natstest.Eventually(t, startLimit, "the output contains "+text, func() bool { return strings.Contains(o.String(), text) })
}

// idleScript prints its pid, and then the signals that it receives.
const idleScript = `trap 'echo TERM; exit 7' TERM; trap 'echo HUP' HUP; echo $$; while :; do sleep 0.1; done`

func TestRegister(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url := natstest.Start(t).URL()
	startResolve(t, url, "resolve")
	nc := natstest.Connect(t, url)
	const here = "10.0.0.1:80"
	start := func(t *testing.T, service string, more ...string) *program {
		return launch(t, append([]string{"register", service, "w1", "--nats", url, "--address", here, "--check-every", "500ms"}, more...)...)
	}
	ends := func(t *testing.T, p *program, want int) {
		t.Helper()
		if code := p.waitExit(startLimit); code != want {
			t.Errorf("%v: exit %d, want %d", p.cmd.Args[1:], code, want)
		}
	}
	for service, test := range map[string]func(t *testing.T, service string){
		"stopped": func(t *testing.T, service string) {
			line := natstest.StartProxy(t, url)
			p := start(t, service, "--nats", line.URL(), "--drain", "10ms", "--check-every", "1m", "--", "sh", "-c", idleScript)
			waitBackendAt(t, nc, service, here)
			p.out.waitText(t, "\n")
			p.signal(syscall.SIGHUP)
			p.out.waitText(t, "HUP")
			deregistered := expectDeregistration(t, nc, service)
			var first atomic.Bool
			line.OnClientBytes(func(b []byte) {
				if strings.Contains(string(b), "deregister") {
					<-time.After(300 * time.Millisecond) // time for a signal that came too early
					first.CompareAndSwap(false, !strings.Contains(p.out.String(), "TERM"))
				}
			})
			p.signal(syscall.SIGTERM)
			ends(t, p, 7)
			if !first.Load() {
				t.Error("the backend was not deregistered between SIGTERM and the command's exit")
			}
			deregistered()
		},
		"drains": func(t *testing.T, service string) {
			p := start(t, service, "--drain", "10m", "--", "sh", "-c", idleScript)
			waitBackendAt(t, nc, service, here)
			p.out.waitText(t, "\n")
			p.signal(syscall.SIGTERM)
			waitLookup(t, nc, nil, service, "fresh -", startLimit)
			for n := range 2 { // one trap could still run beside that of an early SIGTERM
				p.signal(syscall.SIGHUP)
				p.out.waitText(t, strings.Repeat("HUP\n", n+1))
			}
			p.signal(syscall.SIGTERM)
			ends(t, p, 7)
		},
		"command-killed": func(t *testing.T, service string) {
			p := start(t, service, "--check-every", "1m", "--", "sh", "-c", idleScript)
			waitBackendAt(t, nc, service, here)
			p.out.waitText(t, "\n")
			deregistered := expectDeregistration(t, nc, service)
			pid, err := strconv.Atoi(strings.TrimSpace(p.out.String()))
			if err != nil || syscall.Kill(pid, syscall.SIGKILL) != nil {
				t.Fatalf("kill %q", p.out)
			}
			ends(t, p, 137)
			deregistered()
		},
		"starts-without-nats-and-is-killed": func(t *testing.T, service string) {
			line := natstest.StartProxy(t, url)
			line.Cut()
			p := start(t, service, "--nats", line.URL(), "--", "sh", "-c", idleScript)
			p.out.waitText(t, "\n")
			line.Heal()
			waitBackendAt(t, nc, service, here)
			if goruntime.GOOS == "linux" {
				p.signal(syscall.SIGKILL)
			} else { // only Linux signals a child when its parent dies
				p.signal(syscall.SIGTERM)
			}
			p.out.waitText(t, "TERM")
		},
		"check-http": func(t *testing.T, service string) {
			var status atomic.Int32 // 0 makes the handler hang
			web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if code := int(status.Load()); code != 0 {
					w.WriteHeader(code)
					return
				}
				<-r.Context().Done()
			}))
			t.Cleanup(web.Close)
			start(t, service, "--check-http", web.URL)
			for _, bad := range []int32{503, 0} {
				status.Store(204)
				waitBackendAt(t, nc, service, here)
				status.Store(bad)
				waitLookup(t, nc, nil, service, "fresh -", startLimit)
			}
		},
		"check": func(t *testing.T, service string) {
			file := filepath.Join(t.TempDir(), "well")
			start(t, service, "--check", "cat "+file).err.waitText(t, "exit status 1: cat")
			waitLookup(t, nc, nil, service, "ServiceNotFound", startLimit)
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			waitBackendAt(t, nc, service, here)
		},
		"refused": func(t *testing.T, service string) {
			ends(t, start(t, service, "--", "./no-such-program"), 127)
			ends(t, start(t, "a.b"), 2)
			for _, bad := range []string{"--address=0.0.0.0:80", "--address=web", "--check-every=0s", "--drain=-1s", "--check-http=127.0.0.1:1"} {
				ends(t, start(t, service, bad, "--", "true"), 2)
			}
			waitLookup(t, nc, nil, service, "ServiceNotFound", startLimit)
			mustRequest(t, nc, "muster.resolve.define."+service, `{"static":{}}`).mustSucceed(t)
			ends(t, start(t, service), 3)
		},
	} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			test(t, service)
		})
	}
}

// expectDeregistration returns a function that waits until backend w1 has sent a deregistration and
// is gone. The request distinguishes a deregistration from an expired lease.
func expectDeregistration(t *testing.T, nc *nats.Conn, service string) (wait func()) {
	t.Helper()
	requests, err := nc.SubscribeSync("muster.resolve.deregister." + service + ".w1")
	if err := errors.Join(err, nc.Flush()); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if _, err := requests.NextMsg(startLimit); err != nil {
			t.Fatalf("wait for the deregistration: %v", err)
		}
		waitLookup(t, nc, nil, service, "fresh -", startLimit)
	}
}

// The lease of 3 s expires while the backend is cut off or after it was killed.
func TestRegister_LeaseFollowsTheConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		startResolve(t, url, "resolve")
		nc, line := natstest.Connect(t, url), natstest.StartProxy(t, url)
		p := launch(t, "register", "web", "w1", "--nats", line.URL(), "--address", "10.0.0.1:80", "--check-every", "500ms")
		waitBackendAt(t, nc, "web", "10.0.0.1:80")
		line.Blackhole(true)
		waitLookup(t, nc, nil, "web", "fresh -", 5*time.Second)
		line.Blackhole(false)
		waitBackendAt(t, nc, "web", "10.0.0.1:80")
		p.signal(syscall.SIGKILL)
		waitLookup(t, nc, nil, "web", "fresh -", 5*time.Second)
	})
}

// Of two processes with one name, the later one keeps it until it stops.
func TestRegister_TwoProcessesWithOneName(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		startResolve(t, url, "resolve")
		nc := natstest.Connect(t, url)
		const here, there = "10.0.0.1:80", "10.0.0.2:80"
		first := launch(t, "register", "web", "w1", "--nats", url, "--address", here, "--check-every", "500ms")
		first.err.waitText(t, "registered")
		second := launch(t, "register", "web", "w1", "--nats", url, "--address", there, "--check-every", "1m")
		first.err.waitText(t, "another backend holds the name")
		asked, err := nc.SubscribeSync("muster.resolve.register.web.w1")
		for i := 0; i < 2 && err == nil; i++ {
			_, err = asked.NextMsg(startLimit)
		}
		if f := mustLookup(t, nc, nil, "web"); err != nil || !strings.Contains(f.raw, there) || strings.Count(first.err.String(), "another backend holds the name") != 1 {
			t.Errorf("after the first has asked again: %s, %v", f.raw, err)
		}
		second.signal(syscall.SIGINT)
		if code := second.waitExit(startLimit); code != 0 {
			t.Errorf("exit code %d", code)
		}
		waitBackendAt(t, nc, "web", here)
	})
}
