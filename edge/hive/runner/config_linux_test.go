package runner

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"muster/wire"
)

func TestApply_PassesScalarsAsTyped(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	r.apply(wire.Up, `{"command":["sh","-c","echo $0 $V $ON",900],"env":{"V":1.10,"ON":true}}`)
	if got := r.waitForExit(); got != "exit status 0: 900 1.10 true" {
		t.Error(got)
	}
}

func TestApply_DropsTheVariablesOfTheHivesUnit(t *testing.T) {
	for _, name := range []string{"CREDENTIALS_DIRECTORY", "NOTIFY_SOCKET", "STATE_DIRECTORY"} {
		t.Setenv(name, "/hive")
	}
	r := newFixture(t)
	r.apply(wire.Up, script("echo $CREDENTIALS_DIRECTORY$NOTIFY_SOCKET$STATE_DIRECTORY", `"env":{"STATE_DIRECTORY":"/own"}`))
	if got := r.waitForExit(); got != "exit status 0: /own" {
		t.Error(got)
	}
}

func TestApply_KeepsTheProcessWhenKeysAreReordered(t *testing.T) {
	t.Parallel()
	const (
		unsorted  = `{"env":{"B":"2","C":"3","A":"1"},"command":["sleep","600"]}`
		reordered = `{"command":["sleep","600"],"env":{"C":"3","B":"2","A":"1"}}`
		olderHash = "a19a6d57a98c3b1d556d88cf" // what an older hive saves for unsorted
	)
	r := newFixture(t)
	first := r.apply(wire.Up, unsorted)
	if r.apply(wire.Up, reordered) != first || !SameProcess(unsorted, reordered) {
		t.Fatal("reordering keys restarted the agent")
	}
	for name, upgrade := range map[string]func(){
		"up":                 func() { r.apply(wire.Up, unsorted) },
		"paused":             func() { r.apply(wire.Paused, unsorted) },
		"cached declaration": func() { r.Recognize("a", unsorted) },
	} {
		r.Close()
		r.must(savedState{BootID: r.bootID, Leader: first, TextHash: olderHash}.write(r.stateFile("a")))
		r.open(r.Dir)
		upgrade()
		r.Close()
		r.open(r.Dir)
		if r.Recognize("a", script(sleeps)) || !r.WouldKeep("a", reordered) || r.apply(wire.Up, reordered) != first {
			t.Fatalf("%s: the process of an older hive was not recognized", name)
		}
	}
}

func TestCheck_TimeoutAndStrict(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) { <-q.Context().Done() }))
	defer server.Close()
	for _, check := range []string{
		`"timeout":"50ms","http":"` + server.URL + `"`, `"timeout":"50ms","command":["sleep",5]`, `"command":["sh","-c","exit 7"]`,
	} {
		for strict, want := range map[bool]string{false: "inconclusive", true: "failed"} {
			r.apply(wire.Up, script(sleeps, fmt.Sprintf(`"check":{%s,"strict":%t}`, check, strict)))
			if got := r.checkHealth(wire.Up); got != want {
				t.Errorf("%s, strict %t: %s, want %s", check, strict, got, want)
			}
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if err := r.Check(ctx, "a", wire.Up); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: a cancelled check returned %v", check, err)
			}
		}
	}
}

func TestAddress_ReachesAgentsAndChecks(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	listener, err := net.Listen("tcp", "127.0.0.2:0")
	r.must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}
	server.Start()
	defer server.Close()
	r.SetAddress("127.0.0.2")
	check := fmt.Sprintf(`"check":{"http":"http://:%d/"}`, listener.Addr().(*net.TCPAddr).Port)
	r.apply(wire.Up, script("echo $MUSTER_ADDRESS >address; "+sleeps, check, `"service":{"name":"web","address":":80"}`))
	if address, result := r.waitForFile("address"), r.checkHealth(wire.Up); address != "127.0.0.2" || result != "passed" {
		t.Errorf("address %q, check %s", address, result)
	}
	for address, want := range map[string]string{":80": "http://[::1]:80/a?b", "web:80": "http://:80/a?b", "": "http://:80/a?b"} {
		var p program
		p.Check.HTTP, p.Service.Address = "http://:80/a?b", address
		if got := p.checkURL("::1"); got != want {
			t.Errorf("service at %q: %s, want %s", address, got, want)
		}
	}
}

func TestAgents_AreFreedWhenDestroyedOrForgotten(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	r.apply(wire.Up, script(sleeps))
	r.must(r.tryApply(wire.Destroyed, script(sleeps)))
	if r.Running("a") || r.HasCommand("a") || r.TakeExit("a") != nil || r.checkHealth(wire.Destroyed) != "passed" || len(r.all()) != 0 {
		t.Error("a destroyed agent is still tracked")
	}
	first := r.apply(wire.Up, script(sleeps))
	if r.Forget("a"); !r.Running("a") {
		t.Error("a running agent was dropped")
	}
	r.must(syscall.Kill(first.PID, syscall.SIGKILL))
	r.eventually("the forgotten agent is dropped", func() bool { return len(r.all()) == 0 })
}

func TestCheck_ErrorNamesTheURLWithoutCredentials(t *testing.T) {
	t.Parallel()
	r, server := newFixture(t), httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	port := server.Listener.Addr().(*net.TCPAddr).Port
	r.apply(wire.Up, script(sleeps, fmt.Sprintf(`"check":{"http":"http://me:hunter2@:%d/healthz?key=hunter2"}`, port)))
	if err, want := r.Check(t.Context(), "a", wire.Up), fmt.Sprintf("HTTP status 404 (GET http://localhost:%d/healthz)", port); err == nil || err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
}

func TestAddress_ChangeRestartsOnlyAgentsThatUseIt(t *testing.T) {
	t.Parallel()
	const service = `"service":{"name":"web","address":":80"}`
	for config, want := range map[string]bool{
		script(sleeps, service): true, script("echo $MUSTER_ADDRESS; " + sleeps): true,
		script(sleeps): false, script(sleeps, service, `"env":{"MUSTER_ADDRESS":"0.0.0.0"}`): false,
	} {
		r := newFixture(t)
		r.SetAddress("127.0.0.2")
		first := r.apply(wire.Up, config)
		r.Close()
		r.open(r.Dir)
		if r.SetAddress("127.0.0.2"); r.apply(wire.Up, config) != first {
			t.Errorf("%s: restarted for the same address", config)
		}
		r.SetAddress("127.0.0.3")
		if moved := r.AddressChanged("a", config); moved != want || (r.apply(wire.Up, config) != first) != want || r.AddressChanged("a", config) {
			t.Errorf("%s: moved %t, restarted %t", config, moved, first.Gone())
		}
	}
}
