package manual

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
)

// Man is the command `muster man`, which generates the man page from kong's command tree.
type Man struct{}

// Help returns the long description for `muster man --help`.
func (Man) Help() string { return "To read it:\n\n    muster man | man -l -" }

// Run prints the man page as roff source.
func (Man) Run(k *kong.Context, std cli.Streams) error {
	p := manPage{shared: map[string][]*kong.Flag{}}
	p.WriteString(".TH MUSTER 1 \"\" Muster \"User Commands\"\n.nh\n.ad l\n.SH NAME\nmuster \\- serverless functions on NATS that ship and supervise programs\n")
	p.WriteString(".SH SYNOPSIS\n.B muster\n.I command\n.RI [ arguments ]\n.RI [ flags ]\n.SH DESCRIPTION\n")
	p.writeText(k.Model.Help)
	p.writeFlags(k.Model.Flags)
	p.WriteString(".SH COMMANDS\n")
	for _, cmd := range k.Model.Children {
		p.writeCommand(cmd)
	}
	p.WriteString(".SH SHARED FLAGS\n")
	for _, group := range p.groups {
		fmt.Fprintf(&p, ".SS %s\n", escapeRoff(group))
		p.writeFlags(p.shared[group])
	}
	_, err := fmt.Fprint(std.Out, p.String())
	return err
}

// manPage accumulates the roff source of the man page. Flag groups that many commands share are
// printed once, at the end.
type manPage struct {
	strings.Builder
	groups []string                // titles of the shared flag groups, in order of first use
	shared map[string][]*kong.Flag // flags by group title
}

// writeCommand writes a section for cmd, if it is runnable, and for each of its subcommands. It
// skips a hidden command together with its subcommands.
func (p *manPage) writeCommand(cmd *kong.Node) {
	if cmd.Hidden {
		return
	}
	if runnable := cmp.Or(cmd.DefaultCmd, cmd); runnable.Leaf() {
		fmt.Fprintf(p, ".SS %s\n", escapeRoff(cmd.FullPath()+strings.TrimPrefix(runnable.Summary(), runnable.Path())))
		p.writeText(cmd.Help + "\n\n" + runnable.Detail)
		for _, arg := range runnable.Positional {
			fmt.Fprintf(p, ".TP\n.I %s\n%s\n", escapeRoff(arg.Name), escapeRoff(arg.Help))
		}
		p.writeCommandFlags(runnable)
	}
	for _, child := range cmd.Children {
		p.writeCommand(child)
	}
}

// writeCommandFlags writes the flags that are specific to cmd, followed by the names of the shared
// groups that cmd accepts. It also writes a shared flag whose default in cmd differs from the
// default in the first command that used the flag.
func (p *manPage) writeCommandFlags(cmd *kong.Node) {
	var own []*kong.Flag
	var groups []string
	for _, f := range slices.Concat(cmd.AllFlags(true)[1:]...) { // true omits hidden flags; [0] holds the top-level ones
		group := groupOf(f)
		if group == "" {
			own = append(own, f)
			continue
		}
		if p.shared[group] == nil {
			p.groups = append(p.groups, group)
		}
		if i := slices.IndexFunc(p.shared[group], func(o *kong.Flag) bool { return o.Name == f.Name }); i < 0 {
			p.shared[group] = append(p.shared[group], f)
		} else if p.shared[group][i].Default != f.Default {
			own = append(own, f)
		}
		groups = append(groups, group)
	}
	p.writeFlags(own)
	if groups != nil {
		fmt.Fprintf(p, ".PP\nShared flags: %s.\n", escapeRoff(strings.Join(slices.Compact(groups), ", ")))
	}
}

// groupOf returns the title of a flag's shared group, or "" if it has none. The NATS connection
// flags always form a group, even in commands whose --help lists them ungrouped.
func groupOf(f *kong.Flag) string {
	if f.Group != nil {
		return strings.TrimSuffix(f.Group.Title, ":")
	}
	// A connection flag is recognized by its help text.
	for field := range reflect.TypeFor[connection.Flags]().Fields() {
		if field.Tag.Get("help") == f.OrigHelp {
			return "Connection"
		}
	}
	return ""
}

func (p *manPage) writeFlags(flags []*kong.Flag) {
	for _, f := range flags {
		fmt.Fprintf(p, ".TP\n.B %s\n%s\n", escapeRoff(f.String()), escapeRoff(kong.DefaultHelpValueFormatter(f.Value)))
	}
}

// writeText writes the paragraphs of a help text. Indented paragraphs are examples and keep their
// line breaks.
func (p *manPage) writeText(text string) {
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			p.WriteString(".PP\n")
		}
		if strings.HasPrefix(paragraph, " ") {
			fmt.Fprintf(p, ".nf\n%s\n.fi\n", escapeRoff(paragraph))
		} else {
			fmt.Fprintln(p, escapeRoff(paragraph))
		}
	}
}

var roffEscapes = map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '~': `\(ti`, '^': `\(ha`}

// escapeRoff escapes text so that man displays it literally. Otherwise quotes and dashes could
// become typographic characters, and examples could not be pasted into a shell.
func escapeRoff(text string) string {
	var b strings.Builder
	for i, r := range text {
		switch {
		case r == '.' && (i == 0 || text[i-1] == '\n'):
			b.WriteString(`\&.`)
		case roffEscapes[r] != "":
			b.WriteString(roffEscapes[r])
		case r > unicode.MaxASCII:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
