package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/cmd/muster/cli/clitest"
	"muster/internal/server/builtin"
	"muster/runtime/natstest"
	"muster/wire"
)

var update = flag.Bool("update", false, "rewrite the golden files (testdata/*.session and generated files under deploy/) from the current output")

// TestSessions replays the golden transcripts in testdata/*.session, each against its own NATS
// server with `muster serve` running. In a transcript, a line that begins with "$ " is a command.
// It is followed by the command's standard output, its standard error with each line prefixed by "!
// ", and its exit code if that is not 0. A line that begins with "* " is a comment.
func TestSessions(t *testing.T) {
	files, err := filepath.Glob("testdata/*.session")
	if err != nil || len(files) == 0 {
		t.Fatalf("no sessions found: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				want, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				node := natstest.Start(t)
				muster.Serve(t, node.URL())
				t.Setenv("NATS_URL", node.URL())
				file, err := filepath.Abs(file)
				if err != nil {
					t.Fatal(err)
				}
				t.Chdir(t.TempDir())
				if err := os.WriteFile("body.json", []byte("{\n  \"state\": \"offline\"\n}\n"), 0o600); err != nil {
					t.Fatal(err)
				}
				got := replaySession(t, string(want))
				if *update {
					if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
					t.Errorf("output differs from the transcript; to accept it, run go test ./cmd/muster -run TestSessions -update (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// TestREADME_NATS replays the commands in deploy/nats/README.md against a server that is started
// from deploy/nats/server.conf.
func TestREADME_NATS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		const dir = "../../deploy/nats/"
		readme, err := os.ReadFile(dir + "README.md")
		if err != nil {
			t.Fatal(err)
		}
		var want strings.Builder
		inSession := false
		for line := range strings.Lines(string(readme)) {
			text, indented := strings.CutPrefix(line, "    ")
			inSession = indented && (inSession || strings.HasPrefix(text, "$ "))
			if inSession {
				want.WriteString(text)
			}
		}
		if n := strings.Count(want.String(), "$ ./muster"); n < 2 {
			t.Fatalf("found %d commands", n)
		}
		// The monitoring endpoint would be a real socket, which stops the fake clock.
		conf := regexp.MustCompile(`(?m)^http: .*`).ReplaceAllString(clitest.Files(t, dir)["server.conf"], "")
		node := natstest.StartConfig(t, clitest.Write(t, filepath.Join(t.TempDir(), "server.conf"), conf))
		muster.Serve(t, node.URL())
		t.Setenv("NATS_URL", node.URL())
		if diff := cmp.Diff(want.String(), replaySession(t, want.String())); diff != "" {
			t.Errorf("the README shows something else (-README +got):\n%s", diff)
		}
		expectStreamsMatchREADME(t, string(readme), natstest.Connect(t, node.URL()))
	})
}

// expectStreamsMatchREADME fails the test unless the README's tables list exactly the buckets and
// streams on the server, with their actual settings.
func expectStreamsMatchREADME(t *testing.T, readme string, nc *nats.Conn) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	onOff := map[bool]string{true: "on", false: "off"}
	actual := map[string]string{}
	for s := range js.ListStreams(t.Context()).Info() {
		c := s.Config
		if !strings.HasPrefix(c.Name, wire.BucketStream("")) {
			actual[c.Name] = fmt.Sprintf("%s | %.0fh", strings.ToLower(c.Retention.String()), c.MaxAge.Hours())
			continue
		}
		actual[c.Name] = fmt.Sprintf("%d | %s | %s | %s", c.MaxMsgsPerSubject, onOff[c.AllowDirect], onOff[c.AllowAtomicPublish], onOff[c.AllowMsgTTL])
	}
	name := regexp.MustCompile("`(\\w+)`")
	for _, row := range regexp.MustCompile("(?m)^\\| ((?:`(?:muster|MUSTER)_\\w+`(?:, )?)+) \\| (.+) \\|$").FindAllStringSubmatch(readme, -1) {
		for _, m := range name.FindAllStringSubmatch(row[1], -1) {
			stream := m[1]
			if strings.HasPrefix(stream, "muster_") {
				stream = wire.BucketStream(stream)
			}
			if actual[stream] != row[2] {
				t.Errorf("%s: the README has %q, the server has %q (history, direct get, atomic batches, TTL)", stream, row[2], actual[stream])
			}
			delete(actual, stream)
		}
	}
	if len(actual) > 0 {
		t.Errorf("not in the README: %v", actual)
	}
}

// requestIDPattern matches a generated request ID, which differs on every run.
var requestIDPattern = regexp.MustCompile(`"request_id":"[A-Za-z0-9]{22}"`)

// normalizeOutput converts command output to the form stored in transcripts. It replaces generated
// request IDs with "…", and the list of all Muster functions with FUNCTIONS.
func normalizeOutput(text string) string {
	text = strings.ReplaceAll(text, `"`+strings.Join(builtin.Names(), `","`)+`"`, "FUNCTIONS")
	return requestIDPattern.ReplaceAllString(text, `"request_id":"…"`)
}

// replaySession runs the commands of a transcript and returns a new transcript with their actual
// output.
func replaySession(t *testing.T, session string) string {
	t.Helper()
	var b strings.Builder
	for line := range strings.Lines(session) {
		session = session[len(line):]
		text, isCommand := strings.CutPrefix(line, "$ ")
		if !isCommand {
			// other blank lines are output
			if strings.HasPrefix(line, "* ") || line == "\n" && strings.HasPrefix(session, "* ") {
				b.WriteString(line)
			}
			continue
		}
		b.WriteString(line)
		words, stdin := splitCommandLine(t, text)
		r := muster.RunIn(stdin, words[1:]...)
		b.WriteString(normalizeOutput(r.Out))
		for line := range strings.Lines(r.Err) {
			b.WriteString("! " + normalizeOutput(line))
		}
		if r.Code != 0 {
			fmt.Fprintf(&b, "exit %d\n", r.Code)
		}
	}
	return b.String()
}

// splitCommandLine splits a muster command line into words. The only shell syntax that it supports
// is single quotes and a leading "echo TEXT |", whose text is returned as stdin.
func splitCommandLine(t *testing.T, line string) (words []string, stdin string) {
	t.Helper()
	for i, part := range strings.Split(strings.TrimSpace(line), "'") {
		if i%2 == 1 { // quoted
			words[len(words)-1] += part
			continue
		}
		fields := strings.Fields(part)
		if i > 0 && len(fields) > 0 && part[0] != ' ' {
			words[len(words)-1] += fields[0]
			fields = fields[1:]
		}
		words = append(words, fields...)
		if strings.HasSuffix(part, " ") {
			words = append(words, "") // the quoted part begins a word
		}
	}
	if len(words) > 3 && words[0] == "echo" && words[2] == "|" {
		stdin, words = words[1]+"\n", words[3:]
	}
	if strings.TrimPrefix(words[0], "./") != "muster" {
		t.Fatalf("not a muster command: %s", line)
	}
	return words, stdin
}
