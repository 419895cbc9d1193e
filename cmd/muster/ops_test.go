package main

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/connection"
	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

// TestOps_Examples runs the examples in every operation's help page while NATS is unavailable. Each
// example must pass argument parsing, and fail only on a missing file or on the connection.
func TestOps_Examples(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		away, man := natstest.Reserve(t).URL(), strings.ReplaceAll(muster.Run("man").Out, `\-`, "-")
		for _, fn := range builtin.Values() {
			for _, op := range fn.Ops {
				if op.Private || op.Command.Hidden {
					continue
				}
				name := "muster " + fn.Name + " " + cmp.Or(op.Command.Aliases[op.Name], op.Name)
				examples := regexp.MustCompile(`(?m)^    `+name+`.*`).FindAllString(muster.Run(fn.Name, op.Name, "--help").Out, -1)
				if examples == nil || !strings.Contains(man, "\n.SS "+name+" ") {
					t.Errorf("%s has no example, or is not in the manual page", name)
				}
				for _, example := range examples {
					example, _, _ = strings.Cut(example, " < ")
					words, _ := splitCommandLine(t, example)
					r := muster.RunIn("a value", append(words[1:], "--nats", away)...)
					if unconnected := r.Code == cli.Unavailable && strings.Contains(r.Err, "connect to NATS"); !unconnected && !strings.Contains(r.Err, "no such file") {
						t.Errorf("%s: %+v", example, r)
					}
				}
			}
		}
	})
}

func TestComplete(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		muster.Serve(t, url)
		muster.Run("declare", "apply", "--hives=a,h,h0,h1,i", "--agents=web=up,db=up", "--nats", url)
		for typed, want := range map[string]string{
			"decl": "declare", "__": "", "declare hi": "history", "completion z": "zsh", "sled --seri": "--serial", "serve --log-format ": "text json",
			"declare set --state=p": "--state=paused", "declare set -o ": "table json", "apply -f ": ":files", "declare set --config @w": ":files",
			"declare set --nats URL h": "h h0 h1", "declare set --nats=URL --add h1 ": "db web", "declare set --nats URL h1 web ": "",
			"declare set --nats URL --hives a,h0": "a,h0", "declare set --nats URL --hives a,i w": "web", "watch hive --nats URL a": "a",
			"--context x decl": "declare", "--nats URL declare view h": "h h0 h1",
			"declare history --nats URL h1 --agent d": "db", "declare view --nats " + natstest.Reserve(t).URL() + " ": "",
		} {
			r := muster.Run(strings.Split("__complete -- "+strings.ReplaceAll(typed, "URL", url), " ")...)
			offers := strings.Fields(regexp.MustCompile(`\t.*`).ReplaceAllString(r.Out, ""))
			if r.Code != cli.OK || r.Err != "" || strings.Join(offers, " ") != want {
				t.Errorf("%q: got %+v, want %q", typed, r, want)
			}
		}
	})
}

func TestLogFlags(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		log := func(flag string) string {
			p := muster.Start(t, "serve", "declare", "--nats", url, "--http", "127.0.0.1:0", flag)
			p.Ready(t)
			p.Stop(t)
			return p.Err.String()
		}
		for line := range strings.SplitSeq(strings.TrimSpace(log("--log-format=json")+muster.Run("serve", "--replicas=0", "--log-format=json").Err), "\n") {
			if !json.Valid([]byte(line)) {
				t.Errorf("no JSON: %q", line)
			}
		}
		if got := log("--log-level=warn"); strings.Contains(got, "level=INFO") {
			t.Errorf("at level warn:\n%s", got)
		}
		if r := muster.Run("man", "--log-level=loud"); r.Code != cli.Usage {
			t.Errorf("%+v", r)
		}
	})
}

func TestNamed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	muster.Run("perms", "--out", dir, "--role=operator:alice", "--role=operator:bob")
	files := clitest.Files(t, dir)
	bob := regexp.MustCompile(`"(\w+)" # operator.bob`).FindStringSubmatch(files["accounts.conf"])[1]
	for gone, want := range map[string]string{"accounts.conf": "operator.bob", "operator.bob.nk": "operator.bob", "accounts.conf operator.bob.nk": bob} {
		for name, text := range files {
			if file := clitest.Write(t, filepath.Join(dir, name), text); strings.Contains(gone, name) && os.Remove(file) != nil {
				t.Fatal("cannot remove", file)
			}
		}
		if got := (connection.Flags{Context: filepath.Join(dir, "operator.alice.json")}).Named()("by " + bob); got != "by "+want {
			t.Errorf("without %s: %s", gone, got)
		}
	}
}

func TestNamed_InAHistory(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		for _, format := range []string{"conf", "jwt"} {
			dir := t.TempDir()
			muster.Run("perms", "--out", dir, "--format", format, "--role=function:all", "--role=operator:alice", "--role=operator:bob")
			url := natstest.StartConfig(t, clitest.Write(t, filepath.Join(dir, "server.conf"), "host: 127.0.0.1\njetstream {}\ninclude accounts.conf\n")).URL()
			as := func(user, command string) []string {
				return append(strings.Fields(command), "--nats", url, "--context", filepath.Join(dir, user+".json"))
			}
			muster.Start(t, as("function.all", "serve declare --http 127.0.0.1:0")...).Ready(t)
			muster.Run(as("operator.bob", "declare create h1 web --state up")...)
			if r := muster.Run(as("operator.alice", "declare history h1 -o table")...); !strings.Contains(r.Out, " operator.bob ") {
				t.Errorf("%s: %+v", format, r)
			}
		}
	})
}
