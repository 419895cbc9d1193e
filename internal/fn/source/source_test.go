package source

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
)

func TestKey(t *testing.T) {
	for _, c := range []struct{ pattern, subject, key string }{
		{"git.push.*", "git.push.repo", "repo"},
		{"git.*.to.*", "git.push.to.repo", "push.repo"},
		{"seen.>", "seen.10.0.0.7", "10.0.0.7"},
		{"a.*.b.>", "a.x.b.y.z", "x.y.z"},
		{"deploy.done", "deploy.done", "deploy.done"},
		{"git.push.*", "git.push", ""},
		{"git.push.*", "git.push.a.b", ""},
		{"git.push.*", "git.tag.a", ""},
		{"seen.>", "seen", ""},
	} {
		if key, ok := Key(c.pattern, c.subject); key != c.key || ok != (c.key != "") {
			t.Errorf("Key(%q, %q) = %q, %t", c.pattern, c.subject, key, ok)
		}
	}
	for _, key := range []string{strings.Repeat("x", 257), "a\x01", "a\uFFFD"} {
		if CheckKey(key) == nil {
			t.Errorf("the key %.20q is accepted", key)
		}
	}
}

const structured = `{"specversion":"1.0","id":"1","source":"/git","type":"push","data":{"n":1}}`

func TestDecode_RepeatsShareAnID(t *testing.T) {
	decode := func(subject string, header nats.Header, data string) string {
		t.Helper()
		r, err := Decode(subject, header, []byte(data))
		if err != nil || string(r.Body) != `{"n":1}` {
			t.Fatalf("%v %s: body %s, %v", header, data, r.Body, err)
		}
		return r.ID
	}
	binary := nats.Header{"Ce-Specversion": {"1.0"}, "ce-id": {"1"}, "ce-source": {"/git"}, "ce-type": {"push"}, nats.MsgIdHdr: {"x"}}
	event := decode("a.k", nil, structured)
	if event == "" || decode("a.k", binary, `{"n":1}`) != event || decode("a.k", nats.Header{"content-type": {"application/cloudevents+json"}}, structured) != event {
		t.Error("the modes of one event have different ids")
	}
	if decode("b.k", nil, structured) == event || decode("a.k", nil, strings.Replace(structured, "/git", "/other", 1)) == event {
		t.Error("another subject or source has the same id")
	}
	named := nats.Header{nats.MsgIdHdr: {"1"}}
	if id := decode("a.k", named, `{"n":1}`); id == "" || id == event || id == decode("b.k", named, `{"n":1}`) {
		t.Errorf("Nats-Msg-Id gives the id %q", id)
	}
	if id := decode("a.k", nil, `{"n":1}`); id != "" {
		t.Errorf("a message without an id has %q", id)
	}
}

func TestDecode_RejectsMalformedEvents(t *testing.T) {
	for data, header := range map[string]nats.Header{
		`{"specversion":"1.0"}`: nil,
		`{"n":1}`:               {"ce-specversion": {"1.0"}},
		"[" + structured + "]":  {"Content-Type": {"application/cloudevents-batch+json"}},
	} {
		if _, err := Decode("a", header, []byte(data)); err == nil {
			t.Errorf("%v %s is accepted", header, data)
		}
	}
}

// The server's matching is the reference for patterns.
func FuzzSource(f *testing.F) {
	f.Add("git.push.*", "git.push.a", "ce-specversion", "1.0", structured)
	f.Add("a.*.>", "a.*.c", "Content-Type", "application/cloudevents", "{}")
	f.Add("muster.x", "muster.x", "traceparent", "00", "")
	f.Fuzz(func(t *testing.T, pattern, subject, name, value, data string) {
		_, _ = Decode(subject, nats.Header{name: {value}}, []byte(data))
		if custom.CheckPattern(pattern) != nil {
			return
		}
		for _, own := range []string{"muster.>", "$JS.>", "$KV.>", "$SYS.>", "_INBOX.>", "_R_.>", "_SOURCE.>", "_PUBLISHED.>"} {
			if !server.IsValidSubject(pattern) || server.SubjectsCollide(pattern, own) {
				t.Fatalf("%q is accepted, but is invalid or overlaps %s", pattern, own)
			}
		}
		if custom.CheckPattern(subject) != nil {
			return
		}
		overlap := server.SubjectsCollide(pattern, subject)
		if _, matches := Key(pattern, subject); custom.Overlap(pattern, subject) != overlap || server.IsValidLiteralSubject(subject) && matches != overlap {
			t.Fatalf("%q and %q: the server finds overlap %t", pattern, subject, overlap)
		}
	})
}
