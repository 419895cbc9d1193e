package manual

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
)

// Man is the command `muster man`.
type Man struct{}

// Help is printed by muster man --help.
func (Man) Help() string { return "To read it:\n\n    muster man | man -l -" }

func (Man) Run(k *kong.Context, std cli.Streams) error {
	p := page{shared: map[string][]*kong.Flag{}}
	p.WriteString(".TH MUSTER 1 \"\" Muster \"User Commands\"\n.nh\n.ad l\n.SH NAME\nmuster \\- a control plane for a fleet, on NATS\n")
	p.WriteString(".SH SYNOPSIS\n.B muster\n.I command\n.RI [ arguments ]\n.RI [ flags ]\n.SH DESCRIPTION\n")
	p.text(k.Model.Help)
	p.flags(k.Model.Flags)
	p.WriteString(".SH COMMANDS\n")
	for _, cmd := range k.Model.Children {
		p.command(cmd)
	}
	p.WriteString(".SH SHARED FLAGS\n")
	for _, group := range p.groups {
		fmt.Fprintf(&p, ".SS %s\n", roff(group))
		p.flags(p.shared[group])
	}
	_, err := fmt.Fprint(std.Out, p.String())
	return err
}

// page is a manual page in the making. Groups of flags that many commands have stand once, at its end.
type page struct {
	strings.Builder
	groups []string
	shared map[string][]*kong.Flag
}

func (p *page) command(cmd *kong.Node) {
	if cmd.Hidden {
		return
	}
	runs := cmd
	if cmd.DefaultCmd != nil {
		runs = cmd.DefaultCmd
	}
	if runs.Leaf() {
		fmt.Fprintf(p, ".SS %s\n", roff(cmd.FullPath()+strings.TrimPrefix(runs.Summary(), runs.Path())))
		p.text(cmd.Help + "\n\n" + runs.Detail)
		for _, arg := range runs.Positional {
			fmt.Fprintf(p, ".TP\n.I %s\n%s\n", roff(arg.Name), roff(arg.Help))
		}
		p.ownFlags(runs)
	}
	for _, child := range cmd.Children {
		p.command(child)
	}
}

func (p *page) ownFlags(cmd *kong.Node) {
	var own []*kong.Flag
	var groups []string
	for _, f := range slices.Concat(cmd.AllFlags(true)[1:]...) {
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
	p.flags(own)
	if groups != nil {
		fmt.Fprintf(p, ".PP\nShared flags: %s.\n", roff(strings.Join(slices.Compact(groups), ", ")))
	}
}

// groupOf names the group of a flag. Those of the connection are one also where help lists them with the others.
func groupOf(f *kong.Flag) string {
	if f.Group != nil {
		return strings.TrimSuffix(f.Group.Title, ":")
	}
	for field := range reflect.TypeFor[connection.Flags]().Fields() {
		if field.Tag.Get("help") == f.OrigHelp {
			return "Connection"
		}
	}
	return ""
}

func (p *page) flags(flags []*kong.Flag) {
	for _, f := range flags {
		fmt.Fprintf(p, ".TP\n.B %s\n%s\n", roff(f.String()), roff(kong.DefaultHelpValueFormatter(f.Value)))
	}
}

// text writes paragraphs; those that are indented keep their lines.
func (p *page) text(text string) {
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			p.WriteString(".PP\n")
		}
		if strings.HasPrefix(paragraph, " ") {
			fmt.Fprintf(p, ".nf\n%s\n.fi\n", roff(paragraph))
		} else {
			fmt.Fprintln(p, roff(paragraph))
		}
	}
}

var escapes = map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '~': `\(ti`, '^': `\(ha`}

// roff is a text that is shown as it is, so that it can be copied into a shell.
func roff(text string) string {
	var b strings.Builder
	for i, r := range text {
		switch {
		case r == '.' && (i == 0 || text[i-1] == '\n'):
			b.WriteString(`\&.`)
		case escapes[r] != "":
			b.WriteString(escapes[r])
		case r > unicode.MaxASCII:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
