// Package manual provides shell completion and the man page. Start with [Completion] and [Man].
//
// Both are generated from the command tree of kong, the command-line parser, so they always cover
// every command. The shell scripts contain no command names: they run the hidden command [Complete]
// each time the user presses Tab.
package manual

import (
	"cmp"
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

// Help returns the long description for `muster completion --help`.
func (Completion) Help() string {
	return `The script completes commands, flags and flag values. It also queries Muster for the names of hives, agents, racks, services and rollouts. Add the line for your shell to its startup file:

    source <(muster completion bash)
    source <(muster completion zsh)
    muster completion fish | source`
}

// Run prints the completion script for the chosen shell.
func (c Completion) Run(std cli.Streams) error {
	script, err := scripts.ReadFile("muster." + c.Shell)
	if err == nil {
		_, err = std.Out.Write(script)
	}
	return err
}

// Complete is the hidden command `muster __complete`, which the shell scripts run with the words up
// to the cursor. It prints one candidate for the last word per line, optionally followed by a tab
// and a description. If the word should be a file name, it prints the single line ":files" instead.
type Complete struct {
	Words []string `arg:"" optional:""`
}

// completeFiles is the output that makes the shell script complete file names.
const completeFiles = ":files"

// Run prints the candidates. It never fails, because an error message would disrupt the user's
// typing.
func (c Complete) Run(ctx context.Context, k *kong.Context, std cli.Streams) error {
	if len(c.Words) == 0 {
		return nil
	}
	last := len(c.Words) - 1
	for _, candidate := range parsePartial(k.Model.Node, c.Words[:last]).candidates(ctx, c.Words[last]) {
		if candidate == completeFiles || strings.HasPrefix(candidate, c.Words[last]) {
			fmt.Fprintln(std.Out, candidate)
		}
	}
	return nil
}

// partialCommand is the parsed form of the words before the one that is being completed.
type partialCommand struct {
	cmd        *kong.Node        // the innermost command named so far
	args       []string          // positional arguments
	flagValues map[string]string // by flag name
	pending    *kong.Flag        // the last flag, if the word being completed is its value
}

// parsePartial parses an incomplete command line, which kong itself would reject.
func parsePartial(root *kong.Node, words []string) *partialCommand {
	p := &partialCommand{cmd: root, flagValues: map[string]string{}}
	// Normalize moves global flags such as --nats from before the subcommand's name to after it,
	// and resolves command aliases.
	for _, word := range cmdline.Normalize(root, words) {
		name, value, hasInlineValue := strings.Cut(word, "=")
		child := slices.IndexFunc(p.cmd.Children, func(n *kong.Node) bool { return cmdline.IsNamed(n, word) })
		switch f := p.findFlag(name); {
		case p.pending != nil:
			p.flagValues[p.pending.Name], p.pending = word, nil
		case f != nil && (hasInlineValue || f.IsBool()):
			p.flagValues[f.Name] = value
		case f != nil:
			p.pending = f
		case child >= 0:
			p.cmd = p.cmd.Children[child]
		default:
			p.args = append(p.args, word)
		}
	}
	return p
}

// flags returns the visible flags of the command, including inherited flags and those of its
// default subcommand.
func (p *partialCommand) flags() []*kong.Flag {
	return slices.Concat(cmp.Or(p.cmd.DefaultCmd, p.cmd).AllFlags(true)...)
}

// findFlag returns the flag that word names, as in "--output" or "-o", or nil.
func (p *partialCommand) findFlag(word string) *kong.Flag {
	for _, f := range p.flags() {
		if name, long := strings.CutPrefix(word, "--"); long && (name == f.Name || slices.Contains(f.Aliases, name)) ||
			f.Short != 0 && word == "-"+string(f.Short) {
			return f
		}
	}
	return nil
}

// candidates returns the possible completions of word. The caller must still filter them by prefix.
func (p *partialCommand) candidates(ctx context.Context, word string) (candidates []string) {
	switch name, value, hasInlineValue := strings.Cut(word, "="); {
	case p.pending != nil:
		return p.valueCandidates(ctx, p.pending, "", word)
	case hasInlineValue && p.findFlag(name) != nil:
		return p.valueCandidates(ctx, p.findFlag(name), name+"=", value)
	case strings.HasPrefix(word, "-"):
		for _, f := range p.flags() {
			if cli.Offered(f, p.cmd) { // hides the log flags, except for daemons
				candidates = append(candidates, "--"+f.Name+"\t"+firstClause(f.Help))
			}
		}
		return candidates
	}
	for _, cmd := range p.cmd.Children {
		if !cmd.Hidden {
			candidates = append(candidates, cmd.Name+"\t"+firstClause(cmd.Help))
		}
	}
	return append(candidates, p.argumentCandidates(ctx, word)...)
}

// argumentCandidates returns the completions of word as the next positional argument.
func (p *partialCommand) argumentCandidates(ctx context.Context, word string) []string {
	positional := p.cmd.Positional
	if len(positional) == 0 {
		return nil
	}
	// --hives and --select each pick many hives, and the user then omits the positional hive
	// argument. Insert the first name in --hives ("" with --select) in its place, so that the later
	// arguments keep their positions and their completions are looked up on that hive.
	if hives := p.flagValues["hives"]; positional[0].Name == "hive" && hives+p.flagValues["select"] != "" {
		first, _, _ := strings.Cut(hives, ",")
		p.args = slices.Insert(p.args, 0, first)
	}
	switch arg := positional[min(len(p.args), len(positional)-1)]; {
	case len(p.args) >= len(positional) && !arg.IsCumulative():
		return nil
	case arg.Enum != "":
		return arg.EnumSlice()
	case arg.Name == "dir":
		return []string{completeFiles}
	case arg.Name == "name": // in `muster watch rack NAME`, the subcommand ("rack") is the kind of object
		// lookupNames asks Muster for the existing names of one kind of object.
		return p.lookupNames(ctx, p.cmd.Name, word)
	default:
		return p.lookupNames(ctx, arg.Name, word)
	}
}

// valueCandidates returns the completions of word as the value of flag f. Each starts with prefix,
// which is "--flag=" if the flag and its value are one shell word.
func (p *partialCommand) valueCandidates(ctx context.Context, f *kong.Flag, prefix, word string) (candidates []string) {
	switch {
	case strings.Contains(word, "@") || slices.Contains([]string{"FILE", "DIR", "PATH"}, f.PlaceHolder) || f.Name == "context":
		return []string{completeFiles}
	case f.Enum != "":
		candidates = f.EnumSlice()
	// A lowercase placeholder lists the choices, as in table|json.
	case f.PlaceHolder != "" && f.PlaceHolder == strings.ToLower(f.PlaceHolder):
		candidates = strings.Split(f.PlaceHolder, "|")
	case f.PlaceHolder != "N": // not a number, so try a comma-separated list of names, as in --hives
		lastItem := strings.LastIndexByte(word, ',') + 1
		prefix, candidates = prefix+word[:lastItem], p.lookupNames(ctx, strings.TrimSuffix(f.Name, "s"), word[lastItem:])
	}
	for i := range candidates {
		candidates[i] = prefix + candidates[i]
	}
	return candidates
}

// firstClause shortens a help text to its first clause.
func firstClause(help string) string {
	for _, end := range []string{". ", "; ", ": ", " (", "\n"} {
		help, _, _ = strings.Cut(help, end)
	}
	return strings.TrimSuffix(help, ".")
}
