package main

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/serve"
	"muster/internal/server/builtin"
)

func TestHelp(t *testing.T) {
	top := muster.Run("--help")
	if top.Code != cli.OK || top.Err != "" {
		t.Errorf("muster --help: %+v", top)
	}
	if bare := muster.Run(); bare != top {
		t.Errorf("the output of muster without arguments differs from that of muster --help: %+v", bare)
	}
	expectHelpContains(t, top, "muster up", "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable")
	if !strings.HasPrefix(top.Out, "Muster runs serverless functions on NATS") || strings.Count(top.Out, "\n") > 60 {
		t.Errorf("muster --help must start with Muster's purpose, and fit in 60 lines:\n%s", top.Out)
	}
	expectHelpContains(t, muster.Run("sled", "--help"), "Run on a sled", "sled unlock Prove")
	fields := reflect.VisibleFields(reflect.TypeFor[commands]())
	for _, f := range fields {
		name := strings.ToLower(f.Name)
		expectHelpContains(t, top, "\n  "+name)
		page := muster.Run(name, "--help")
		if page.Code != cli.OK || page.Err != "" || !strings.HasPrefix(page.Out, "Usage: muster "+name) {
			t.Errorf("muster %s --help: %+v", name, page)
		}
		for line := range strings.Lines(page.Out) {
			if len([]rune(line)) > 81 {
				t.Errorf("muster %s --help: a line of %d characters: %s", name, len(line), line)
			}
		}
		if _, ok := f.Type.FieldByName("Flags"); ok {
			expectHelpContains(t, page, "--nats=URL", "$NATS_URL", "--creds=FILE", "$NATS_CREDS", "--context=NAME", "$NATS_CONTEXT")
		}
	}
	expectHelpContains(t, muster.Run("call", "--help"), "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable", "Muster-Request-Id")
	expectHelpContains(t, muster.Run("up", "--help"), "127.0.0.1:4222", ".muster", serve.HTTPDefault)
	expectHelpContains(t, muster.Run("serve", "--help"), serve.HTTPDefault, "SIGTERM")
	expectHelpContains(t, muster.Run("hive", "--help"), "MUSTER_HIVE, MUSTER_AGENT and MUSTER_STATE")
	expectHelpContains(t, muster.Run("sled", "--help"), "--part=P", "--serial=S", "--store=DIR", "--on-start=CMD", "--on-network=CMD", "--http=ADDR", "sled unlock", "MUSTER_SUBNET")
	expectHelpContains(t, muster.Run("sled", "unlock", "--help"), "--part=P", "--timeout=10s", "never the secret")
	expectHelpContains(t, muster.Run("bench", "--help"), "muster_bench", "(default 3s)")
}

// The overview omits subcommands, so the command's own help, completion and the man page must have them.
func TestHelp_EveryCommandIsInOneGroup(t *testing.T) {
	parser, err := kong.New(&commands{}, kong.Name("muster"), kong.Vars(builtin.Vars()), call.Ops(builtin.Values()))
	if err != nil {
		t.Fatal(err)
	}
	var listed, all []string
	for _, group := range helpGroups {
		for _, c := range group.commands {
			listed = append(listed, c.name)
		}
	}
	top, man, offers := muster.Run("--help"), muster.Run("man"), muster.Run("__complete", "--", "")
	for _, cmd := range parser.Model.Children {
		all = append(all, cmd.Name)
		expectHelpContains(t, top, "\n  "+cmd.Name+" ")
		expectHelpContains(t, offers, cmd.Name+"\t")
		expectHelpContains(t, man, ".SS muster "+cmd.Name)
		if cmd.Leaf() {
			continue
		}
		own := muster.Run(cmd.Name, "--help")
		for _, sub := range cmd.Leaves(true) {
			expectHelpContains(t, own, "\n  "+cmd.Name+" "+sub.Name)
			expectHelpContains(t, man, ".SS muster "+cmd.Name+" "+sub.Name)
		}
	}
	slices.Sort(listed)
	if slices.Sort(all); !slices.Equal(listed, all) {
		t.Errorf("helpGroups has\n%q, but the commands are\n%q", listed, all)
	}
	for line := range strings.Lines(top.Out) {
		if len(line) > helpWidth+1 {
			t.Errorf("this line is too long: %s", line)
		}
	}
}

// expectHelpContains fails the test unless the help page contains each of texts, ignoring line
// wrapping.
func expectHelpContains(t *testing.T, page clitest.Result, texts ...string) {
	t.Helper()
	flat := strings.Join(strings.Fields(page.Out), " ")
	for _, text := range texts {
		if !strings.Contains(page.Out, text) && !strings.Contains(flat, text) {
			t.Errorf("%q is not in:\n%s", text, page.Out)
		}
	}
}

// A command is parsed with only its own part of the grammar.
func TestGrammarFor_HoldsOnlyTheNamedCommand(t *testing.T) {
	commandsOf := func(name string) (names []string) {
		grammar, fns := grammarFor(name)
		parser, err := kong.New(grammar, kong.Vars(builtin.Vars()), call.Ops(fns))
		if err != nil {
			t.Fatal(err)
		}
		for _, cmd := range parser.Model.Children {
			names = append(names, cmd.Name)
		}
		return names
	}
	all := commandsOf("")
	for _, name := range all {
		want := []string{name}
		if name == "man" || name == "__complete" {
			want = all
		}
		if got := commandsOf(name); !slices.Equal(got, want) {
			t.Errorf("the grammar for %s has the commands %v", name, got)
		}
	}
}
