package acceptance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"muster/runtime/natstest"
	"muster/wire"
)

// call runs `muster call` against a server and returns its exit code and what it printed.
func call(t *testing.T, url, stdin string, args ...string) (code int, out, errOut string) {
	t.Helper()
	p := newProgram(t, append([]string{"call", "--nats", url}, args...)...)
	p.cmd.Stdin = strings.NewReader(stdin)
	p.start()
	code = p.waitExit(startLimit)
	return code, p.out.String(), p.err.String()
}

func TestCallExitCodes(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		startReplica(t, s.URL(), "declare")
		kv := wantedBucket(t, natstest.Connect(t, s.URL()))
		kv.put("broken", "not json")
		unserved := natstest.Start(t)
		down := natstest.Reserve(t)
		denied := natstest.Start(t)
		r := startReplica(t, denied.URL(), "declare")
		if err := wantedBucket(t, natstest.Connect(t, denied.URL())).js.DeleteStream(testContext(t), "KV_muster_wanted"); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "the missing bucket is detected", func() bool { return r.failingCheck(testContext(t)) != "" })
		large := filepath.Join(t.TempDir(), "large.json")
		if err := os.WriteFile(large, []byte(`{"state":"up"`+strings.Repeat(" ", 2<<20)+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
		up := filepath.Join(t.TempDir(), "up.json")
		if err := os.WriteFile(up, []byte(stateBody("up")), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			code   int
			url    string
			stdin  string
			args   []string
			answer wire.Code // in the body on standard output; "" for none
		}{
			{code: 0, args: []string{"declare.create.h1.a", stateBody("up")}},
			{code: 0, args: []string{"muster.declare.view.h1"}},
			{code: 0, args: []string{"declare.set.h1.a", "-f", up}},
			{code: 0, args: []string{"declare.set.h1.b", "-f", "-"}, stdin: stateBody("paused")},
			{code: 0, args: []string{"declare.list"}},
			{code: 0, args: []string{"declare.set.h1.c", stateBody("up"), "--id", "once"}},
			{code: 0, args: []string{"declare.set.h1.d", stateBody("destroyed")}},
			{code: 2, args: nil},
			{code: 2, args: []string{"declare.view.h1", "--no-such-flag"}},
			{code: 2, args: []string{"declare.set.h1.a", stateBody("up"), "-f", "-"}, stdin: stateBody("up")},
			{code: 2, args: []string{"declare.set.h1.a", "-f", up + ".none"}},
			{code: 2, args: []string{"declare.view.h1", "--timeout", "soon"}},
			{code: 2, args: []string{"declare.view.h1", "--timeout", "0s"}},
			{code: 3, args: []string{"declare.set.h1.a", `{"stat":"up"}`}, answer: wire.InvalidRequest},
			{code: 3, args: []string{"declare.view.nowhere"}, answer: wire.HiveNotDeclared},
			{code: 3, args: []string{"declare.set.h1.d", stateBody("up")}, answer: wire.AgentDestroyed},
			{code: 3, args: []string{"declare.set.h1.a", "-f", large}},
			{code: 3, args: []string{"declare.view.a b"}},
			{code: 3, args: []string{"declare.view.a..b"}},
			{code: 3, args: []string{"declare.view."}},
			{code: 3, args: []string{"declare.view.*"}},
			{code: 3, args: []string{"declare.view.>"}},
			{code: 3, args: []string{"declare.view.a\tb"}},
			{code: 3, args: []string{"declare.view.a\r\nb"}},
			{code: 3, args: []string{"declare.view.é"}},
			{code: 3, args: []string{"declare.view." + strings.Repeat("a", 5000)}},
			{code: 4, args: []string{"declare.set.h1.a", `{"state":"paused","if_revision":999}`}, answer: wire.RevisionMismatch},
			{code: 4, args: []string{"declare.set.h1.c", stateBody("paused"), "--id", "once"}, answer: wire.RequestIDReused},
			{code: 5, url: unserved.URL(), args: []string{"declare.view.h1"}},
			{code: 5, url: down.URL(), args: []string{"declare.view.h1"}},
			{code: 5, url: denied.URL(), args: []string{"declare.view.h1"}, answer: wire.Unavailable},
			{code: 5, args: []string{"declare.no-such-op.h1"}},
			{code: 6, args: []string{"declare.view.broken"}, answer: wire.CorruptRecord},
			{code: 6, args: []string{"declare.set.broken.a", stateBody("up")}, answer: wire.CorruptRecord},
		} {
			url := s.URL()
			if c.url != "" {
				url = c.url
			}
			name := fmt.Sprintf("%.80q", c.args)
			code, out, errOut := call(t, url, c.stdin, c.args...)
			if code != c.code {
				t.Errorf("%s: exit code %d, want %d; printed %s%s", name, code, c.code, out, errOut)
				continue
			}
			var body wire.ErrorBody
			isJSON := json.Unmarshal([]byte(out), &body) == nil
			switch {
			case (c.code == 0 || c.answer != "") && (!isJSON || body.Code != c.answer):
				t.Errorf("%s: printed %s, want a body with code %q", name, out, c.answer)
			case c.code == 0 && errOut != "":
				t.Errorf("%s: succeeded but wrote to stderr: %s", name, errOut)
			case c.code != 0 && c.answer == "" && errOut == "":
				t.Errorf("%s: exited with %d and no message", name, code)
			}
		}
	})
}

// A request without a reply times out on schedule, with the exit code for a timeout.
func TestCallTimesOut(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		if _, err := nc.SubscribeSync("muster.declare.view.h1"); err != nil { // receives requests and never replies
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		code, out, errOut := call(t, s.URL(), "", "declare.view.h1", "--timeout", "300ms")
		const want = 1300 * time.Millisecond // the caller gives the reply a second to arrive
		if took := time.Since(began); code != 5 || out != "" || errOut == "" || took < want || took > want+100*time.Millisecond {
			t.Errorf("exit code %d after %v, printed %q and %q", code, took, out, errOut)
		}
	})
}
