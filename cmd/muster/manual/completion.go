// Package manual tells shells and man what the program takes. Start with [Completion] and [Man].
//
// Both read the grammar that parses the command line, so neither can lack a command. A shell's script knows none: it asks [Complete].
package manual

import (
	"context"
	"embed"
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdline"
)

//go:embed muster.bash muster.zsh muster.fish
var scripts embed.FS

// Completion is the command `muster completion`.
type Completion struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"bash, zsh or fish."`
}

// Help is printed by muster completion --help.
func (Completion) Help() string {
	return `It completes commands, flags and their values, and asks the functions for the names of hives, agents, racks and services. Put the line for your shell into its start file:

    source <(muster completion bash)
    source <(muster completion zsh)
    muster completion fish | source`
}

func (c Completion) Run(std cli.Streams) error {
	script, err := scripts.ReadFile("muster." + c.Shell)
	if err == nil {
		_, err = std.Out.Write(script)
	}
	return err
}

// Complete is what the scripts run, with the words up to the cursor. It prints what the last one may become, a line each and a description
// behind a tab; or the one line ":files". It never fails, since nobody asked it for an error.
type Complete struct {
	Words []string `arg:"" optional:""`
}

const files = ":files"

func (c Complete) Run(ctx context.Context, k *kong.Context, std cli.Streams) error {
	if len(c.Words) == 0 {
		return nil
	}
	last := len(c.Words) - 1
	for _, offer := range read(k.Model.Node, c.Words[:last]).offers(ctx, c.Words[last]) {
		if offer == files || strings.HasPrefix(offer, c.Words[last]) {
			fmt.Fprintln(std.Out, offer)
		}
	}
	return nil
}

// line is a command line that is not finished.
type line struct {
	cmd     *kong.Node
	args    []string
	given   map[string]string // flags by name
	pending *kong.Flag        // waits for its value
}

func read(root *kong.Node, words []string) *line {
	l := &line{cmd: root, given: map[string]string{}}
	for _, word := range cmdline.Normalize(root, words) {
		name, value, joined := strings.Cut(word, "=")
		child := slices.IndexFunc(l.cmd.Children, func(n *kong.Node) bool { return cmdline.IsNamed(n, word) })
		switch f := l.flag(name); {
		case l.pending != nil:
			l.given[l.pending.Name], l.pending = word, nil
		case f != nil && (joined || f.IsBool()):
			l.given[f.Name] = value
		case f != nil:
			l.pending = f
		case child >= 0:
			l.cmd = l.cmd.Children[child]
		default:
			l.args = append(l.args, word)
		}
	}
	return l
}

func (l *line) flags() []*kong.Flag {
	if l.cmd.DefaultCmd != nil {
		return slices.Concat(l.cmd.DefaultCmd.AllFlags(true)...)
	}
	return slices.Concat(l.cmd.AllFlags(true)...)
}

func (l *line) flag(word string) *kong.Flag {
	for _, f := range l.flags() {
		if name, long := strings.CutPrefix(word, "--"); long && (name == f.Name || slices.Contains(f.Aliases, name)) ||
			f.Short != 0 && word == "-"+string(f.Short) {
			return f
		}
	}
	return nil
}

// offers are what may stand in the place of the last word, and perhaps more.
func (l *line) offers(ctx context.Context, word string) (all []string) {
	switch name, value, joined := strings.Cut(word, "="); {
	case l.pending != nil:
		return l.values(ctx, l.pending, "", word)
	case joined && l.flag(name) != nil:
		return l.values(ctx, l.flag(name), name+"=", value)
	case strings.HasPrefix(word, "-"):
		for _, f := range l.flags() {
			if cli.Offered(f, l.cmd) {
				all = append(all, "--"+f.Name+"\t"+brief(f.Help))
			}
		}
		return all
	}
	for _, cmd := range l.cmd.Children {
		if !cmd.Hidden {
			all = append(all, cmd.Name+"\t"+brief(cmd.Help))
		}
	}
	return append(all, l.arguments(ctx, word)...)
}

func (l *line) arguments(ctx context.Context, word string) []string {
	wanted := l.cmd.Positional
	if len(wanted) == 0 {
		return nil
	}
	if hives := l.given["hives"]; wanted[0].Name == "hive" && hives+l.given["select"] != "" { // they stand for the first argument
		first, _, _ := strings.Cut(hives, ",")
		l.args = slices.Insert(l.args, 0, first)
	}
	switch arg := wanted[min(len(l.args), len(wanted)-1)]; {
	case len(l.args) >= len(wanted) && !arg.IsCumulative():
		return nil
	case arg.Enum != "":
		return arg.EnumSlice()
	case arg.Name == "dir":
		return []string{files}
	case arg.Name == "name": // muster watch rack NAME
		return l.names(ctx, l.cmd.Name, word)
	default:
		return l.names(ctx, arg.Name, word)
	}
}

// values are those of a flag, each behind what stands before it in the word.
func (l *line) values(ctx context.Context, f *kong.Flag, before, word string) (all []string) {
	switch {
	case strings.Contains(word, "@") || slices.Contains([]string{"FILE", "DIR", "PATH"}, f.PlaceHolder) || f.Name == "context":
		return []string{files}
	case f.Enum != "":
		all = f.EnumSlice()
	case f.PlaceHolder != "" && f.PlaceHolder == strings.ToLower(f.PlaceHolder): // as table|json
		all = strings.Split(f.PlaceHolder, "|")
	case f.PlaceHolder != "N":
		item := strings.LastIndexByte(word, ',') + 1
		before, all = before+word[:item], l.names(ctx, strings.TrimSuffix(f.Name, "s"), word[item:])
	}
	for i := range all {
		all[i] = before + all[i]
	}
	return all
}

// brief is the first clause of a help text.
func brief(help string) string {
	for _, end := range []string{". ", "; ", ": ", " (", "\n"} {
		help, _, _ = strings.Cut(help, end)
	}
	return strings.TrimSuffix(help, ".")
}
