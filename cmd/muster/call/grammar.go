package call

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/cli"
	"muster/runtime/spec"
)

// Ops adds to a grammar a command for each function, with a subcommand for each of its ops.
func Ops(fns []spec.Function) kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, fn := range fns {
			var ops fields
			var names []string
			for _, op := range fn.Ops {
				name := aliases(op.Command.Aliases).display(op.Name)
				ops.add(reflect.TypeFor[opCommand](), append(nameTags(name, op.Name), "cmd", "", "help", sentence(op.Description),
					"set", "timeout="+cmp.Or(op.Command.Timeout, 4*time.Second).String())...)
				names = append(names, name)
			}
			group := ops.new()
			for i, op := range fn.Ops {
				group.Elem().Field(i).Addr().Interface().(*opCommand).describe(fn.Name, op)
			}
			help := sentence(fn.Description + ": " + strings.Join(names, ", "))
			if err := kong.DynamicCommand(fn.Name, help, "Functions, with a command for each op:", group.Interface(), cli.Folded+`:""`).Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

// nameTags returns the struct tags that name a command or flag, and keep its wire name working.
func nameTags(name, wireName string) []string {
	if name == wireName {
		return []string{"name", name}
	}
	return []string{"name", name, "aliases", wireName}
}

// fields are those of a struct that is made for the parser, which takes its grammar from types.
type fields []reflect.StructField

// add adds a field with tags, given as names and values in turn.
func (f *fields) add(t reflect.Type, tags ...string) {
	var tag []string
	for pair := range slices.Chunk(tags, 2) {
		tag = append(tag, fmt.Sprintf("%s:%q", pair[0], strings.ReplaceAll(pair[1], "$", "$$")))
	}
	*f = append(*f, reflect.StructField{Name: fmt.Sprint("F", len(*f)), Type: t, Tag: reflect.StructTag(strings.Join(tag, " "))})
}

func (f fields) new() reflect.Value { return reflect.New(reflect.StructOf(f)) }

// typed is all that was typed behind a flag, each time it was given.
type typed struct{ values []string }

func (t *typed) Decode(ctx *kong.DecodeContext) error {
	token, err := ctx.Scan.PopValue("a")
	t.values = append(t.values, token.String())
	return err
}

// flag is a member of the body on the command line.
type flag struct {
	form.Member
	name, help string
	unless     bool          // the member is true without the flag
	given      reflect.Value // a *bool or a typed
}

// taken are the flags that every op's command has. A member of such a name has "body-" before its flag.
var taken = strings.Fields("help version log-level log-format nats creds context tlsca inbox-prefix file output timeout id")

// usual says what members mean that many ops have.
var usual = map[string]string{
	"after":       `Go on behind this one: the "next" of the page before.`,
	"limit":       "At most so many.",
	"select":      "Only hives that have all of these labels.",
	"dry_run":     "Show what would come of it, and change nothing.",
	"if_revision": "Only if this is the present revision; 0: only if there is none.",
	"reply":       "Answer without the agents.",
	confirm:       "The name once more, to show that it is meant.",

	"trust_quorum_peers":  "The sleds of the rack.",
	"rack_network_config": "The network of the rack: its subnet, ports, routes and BGP.",
}

// describe gives a command the arguments and flags of its op.
func (c *opCommand) describe(function string, op spec.Op) {
	c.function, c.op, c.aliases = function, op, op.Command.Aliases
	reserved := taken
	var own fields
	for _, id := range op.IDs {
		tags := []string{"arg", "", "name", id}
		help := "Name of the " + id + "."
		if c.takesMany() {
			tags = append(tags, "optional", "")
			if id == hiveID {
				help += " Left out with --hives and --select."
				reserved = append([]string{"hives", "select", "yes"}, taken...)
			}
		}
		own.add(reflect.TypeFor[*string](), append(tags, "help", help)...)
	}
	request, _ := op.Types()
	for _, m := range form.Members(request) {
		if slices.Contains(op.Command.Without, m.Name) {
			continue
		}
		name := cmp.Or(op.Command.Unless[m.Name], m.Name)
		f := flag{Member: m, name: strings.ReplaceAll(name, "_", "-"), unless: name != m.Name}
		f.help = cmp.Or(op.Command.Help[name], usual[name], fmt.Sprintf("Member %q of the request.", name))
		if slices.Contains(reserved, f.name) {
			f.name = "body-" + f.name
		}
		t := reflect.TypeFor[typed]()
		if m.Switch() != "" {
			t = reflect.TypeFor[*bool]()
		}
		wireFlag := f.name
		if alias, ok := c.aliases[m.Name]; ok {
			f.name = strings.ReplaceAll(alias, "_", "-")
			f.help += " Sent as " + m.Name + "."
		}
		m.Choices = slices.Clone(m.Choices)
		for i, choice := range m.Choices {
			m.Choices[i] = c.aliases.display(choice)
		}
		own.add(t, append(nameTags(f.name, wireFlag), "placeholder", m.Placeholder(), "help", f.help)...)
		c.flags = append(c.flags, f)
	}
	c.own = own.new().Elem()
	for i := range c.flags {
		c.flags[i].given = c.own.Field(len(op.IDs) + i)
	}
	c.Plugins = kong.Plugins{c.own.Addr().Interface()}
	if op.Command.Formats != nil {
		c.Plugins = append(c.Plugins, &c.keys)
	}
	if c.takesMany() {
		c.Plugins = append(c.Plugins, &c.many)
	}
}

// Help is printed by --help.
func (c *opCommand) Help() string {
	examples := c.op.Command.Examples
	if examples == nil {
		examples = []string{c.example()}
	}
	var b strings.Builder
	b.WriteString("For example:\n\n")
	for _, e := range examples {
		fmt.Fprintf(&b, "    %s\n", strings.TrimSpace(fmt.Sprintf("muster %s %s %s", c.function, c.aliases.display(c.op.Name), e)))
	}
	if formats := slices.Sorted(maps.Keys(c.op.Command.Formats)); len(formats) > 0 {
		fmt.Fprintf(&b, "\n-f also takes a file whose name ends in %s.\n", strings.Join(formats, " or "))
	}
	return b.String()
}

// example makes one up, of what the op cannot do without.
func (c *opCommand) example() string {
	samples := map[string]string{hiveID: "h1", "agent": "web", "rack": "r2", "service": "web", "backend": "w1"}
	var words []string
	for _, id := range c.op.IDs {
		words = append(words, cmp.Or(samples[id], "my-"+id))
	}
	for _, f := range c.flags {
		switch {
		case !f.Required || f.Switch() != "":
		case f.Name == confirm && len(c.op.IDs) > 0:
			words = append(words, "--"+f.name, words[0])
		default:
			words = append(words, "--"+f.name, f.Sample())
		}
	}
	return strings.Join(words, " ")
}

func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}
