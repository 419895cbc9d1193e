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
	"muster/cmd/muster/internal/apprun"
	"muster/cmd/muster/internal/cmdio"
	"muster/runtime/spec"
	"muster/wire"
)

// Ops returns a kong option that adds a command for each function, with a subcommand for each of
// its ops, as in `muster declare set`. kong reads its grammar from struct types and their tags, so
// this file builds those types at run time.
func Ops(fns []spec.Function) kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, fn := range fns {
			fn.Ops = slices.DeleteFunc(slices.Clone(fn.Ops), func(op spec.Op) bool { return op.Private || op.Command.Hidden })
			var ops structBuilder
			var names []string
			for _, op := range fn.Ops {
				name := aliases(op.Command.Aliases).display(op.Name)
				ops.add(reflect.TypeFor[opCommand](), append(nameTags(name, op.Name), "cmd", "", "help", sentence(op.Description),
					"set", "timeout="+timeoutOf(op).String())...)
				names = append(names, name)
			}
			for _, c := range customCommands[fn.Name] {
				ops.add(c.grammar, "name", c.name, "cmd", "", "help", c.help)
				names = append(names, c.name)
			}
			group := ops.new()
			for i, op := range fn.Ops {
				group.Elem().Field(i).Addr().Interface().(*opCommand).configure(fn.Name, op)
			}
			help := sentence(fn.Description + ": " + strings.Join(names, ", "))
			// The tag cli.Folded makes the function's name alone print its help.
			tags := []string{cli.Folded + `:""`}
			if fn.Name == wire.Secret {
				tags = append(tags, `confidential:"muster secret set NAME reads the value from standard input, or from a file with -f"`)
			}
			if err := kong.DynamicCommand(fn.Name, help, "", group.Interface(), tags...).Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

// customCommands holds, by function, the subcommands that do more than send one request.
var customCommands = map[string][]struct {
	name    string
	grammar reflect.Type
	help    string
}{
	wire.File: {{"upload", reflect.TypeFor[uploadCommand](), `Uploads a file or directory, and prints its entry for the "files" of a config.`}},
	wire.App: {
		{"logs", reflect.TypeFor[apprun.Logs](), "Shows the output of the app on all its hives."},
		{"run", reflect.TypeFor[apprun.Run](), "Runs a command once, with the app's files and secrets."},
		{"cancel", reflect.TypeFor[apprun.Cancel](), "Stops one of the app's runs."},
	},
}

// timeoutOf returns the default of --timeout. A change gets enough time for JetStream to replace a
// frozen leader, which takes up to 10 s.
func timeoutOf(op spec.Op) time.Duration {
	if op.Changes {
		return cmp.Or(op.Command.Timeout, 15*time.Second)
	}
	return cmp.Or(op.Command.Timeout, defaultTimeout)
}

// nameTags returns the struct tags that name a command or flag. If name is a friendlier alias of
// wireName, the name in the protocol, then both are accepted.
func nameTags(name, wireName string) []string {
	if name == wireName {
		return []string{"name", name}
	}
	return []string{"name", name, "aliases", wireName}
}

// structBuilder collects the fields of a struct type that is built at run time for kong.
type structBuilder []reflect.StructField

// add appends a field of type t. tags holds alternating tag keys and values. A "$" in a value is
// escaped, because kong would expand it as a variable.
func (b *structBuilder) add(t reflect.Type, tags ...string) {
	var tag []string
	for pair := range slices.Chunk(tags, 2) {
		tag = append(tag, fmt.Sprintf("%s:%q", pair[0], strings.ReplaceAll(pair[1], "$", "$$")))
	}
	*b = append(*b, reflect.StructField{Name: fmt.Sprint("F", len(*b)), Type: t, Tag: reflect.StructTag(strings.Join(tag, " "))})
}

// new returns a pointer to a new zero value of the struct.
func (b structBuilder) new() reflect.Value { return reflect.New(reflect.StructOf(b)) }

// fieldFlag is the flag for one top-level field of a request body.
type fieldFlag struct {
	form.Member    // the field's JSON name, type and allowed values
	flagName, help string
	inverted       bool          // the field is true unless the flag is given; for example, --add turns off "existing"
	value          reflect.Value // where kong stores the flag: a *bool or a cmdio.Repeated
}

// reservedFlags lists the flags that every op's command has. The flag for a request field with one
// of these names gets the prefix "body-".
var reservedFlags = strings.Fields("help version log-level log-format nats creds context tlsca inbox-prefix file output timeout id")

// commonFieldHelp holds the help texts of request fields that several ops have. An op can override
// them.
var commonFieldHelp = map[string]string{
	"after":       `Start after this entry. Pass the "next" value of the previous page.`,
	"limit":       "Maximum number of entries to return.",
	"select":      "Only hives that have all of these labels.",
	"dry_run":     "Show the result without changing anything.",
	"if_revision": "Apply only if this is the current revision. 0 means that no revision may exist yet.",
	"reply":       "Omit the agents from the reply.",
	confirmField:  "Repeat the name to confirm the operation.",

	"trust_quorum_peers":  "The sleds in the rack.",
	"rack_network_config": "The rack's network config: subnet, ports, routes and BGP.",
}

// configure generates the command's positional arguments from the parameters of op's NATS subject
// (op.IDs), and its flags from the fields of op's request type.
func (c *opCommand) configure(function string, op spec.Op) {
	c.function, c.op, c.aliases = function, op, op.Command.Aliases
	reserved := reservedFlags
	var builder structBuilder
	for _, id := range op.IDs {
		tags := []string{"arg", "", "name", id}
		help := "Name of the " + id + "."
		if op.TextKey {
			help = fmt.Sprintf("Key of the record: any text of up to %d bytes. If it begins with a hyphen, put it last, after --.", wire.KeyMax)
		}
		if c.acceptsManyHives() { // the first parameter is a hive, which --hives or --select can replace
			tags = append(tags, "optional", "")
			if id == hiveID {
				help += " Omit it with --hives or --select."
				reserved = append([]string{"hives", "select", "yes"}, reservedFlags...)
			}
		}
		builder.add(reflect.TypeFor[*string](), append(tags, "help", help)...)
	}
	requestType, _ := op.Types()
	if op.TakesRaw() { // the body has no fields
		requestType = reflect.TypeFor[struct{}]()
	}
	for _, m := range form.Members(requestType) {
		if slices.Contains(op.Command.Without, m.Name) { // the op rejects this field
			continue
		}
		// Command.Unless maps a field to the name of its inverted flag, if it has one.
		name := cmp.Or(op.Command.Unless[m.Name], m.Name)
		f := fieldFlag{Member: m, flagName: strings.ReplaceAll(name, "_", "-"), inverted: name != m.Name}
		f.help = cmp.Or(op.Command.Help[name], commonFieldHelp[name], fmt.Sprintf("Sets the request field %q.", name))
		// A custom function may have fields whose flags would collide, such as a_b and a-b.
		for slices.Contains(reserved, f.flagName) || slices.ContainsFunc(c.flags, func(other fieldFlag) bool { return other.flagName == f.flagName }) {
			f.flagName = "body-" + f.flagName
		}
		t := reflect.TypeFor[cmdio.Repeated]()
		if m.Switch() != "" { // the flag takes no argument
			t = reflect.TypeFor[*bool]()
		}
		wireFlag := f.flagName
		if alias, ok := c.aliases[m.Name]; ok {
			f.flagName = strings.ReplaceAll(alias, "_", "-")
			f.help += " Sent as " + m.Name + "."
		}
		m.Choices = slices.Clone(m.Choices)
		for i, choice := range m.Choices {
			m.Choices[i] = c.aliases.display(choice)
		}
		builder.add(t, append(nameTags(f.flagName, wireFlag), "placeholder", m.Placeholder(), "help", f.help)...)
		c.flags = append(c.flags, f)
	}
	c.parsed = builder.new().Elem()
	for i := range c.flags {
		c.flags[i].value = c.parsed.Field(len(op.IDs) + i)
	}
	c.Plugins = kong.Plugins{c.parsed.Addr().Interface()}
	if op.Command.Formats != nil { // only ops that read a rack's TOML file have extra formats
		c.Plugins = append(c.Plugins, &c.keys) // --bgp-key, for the keys that such a file refers to
	}
	if c.isLabel() {
		c.Plugins = append(c.Plugins, &c.label)
	}
	if c.acceptsManyHives() {
		c.Plugins = append(c.Plugins, &c.multiHive)
	}
}

// Help returns the long description for the op's --help, which consists of examples.
func (c *opCommand) Help() string {
	examples := c.op.Command.Examples
	if examples == nil {
		examples = []string{c.defaultExample()}
	}
	var b strings.Builder
	b.WriteString("For example:\n\n")
	for _, e := range examples {
		fmt.Fprintf(&b, "    %s\n", strings.TrimSpace(fmt.Sprintf("muster %s %s %s", c.function, c.aliases.display(c.op.Name), e)))
	}
	if c.op.TakesRaw() {
		b.WriteString("\nThe value is read byte for byte from standard input, or from the file given with -f. On a terminal, type or paste it at the prompt. A blank value is refused.\n")
	}
	if formats := slices.Sorted(maps.Keys(c.op.Command.Formats)); len(formats) > 0 {
		fmt.Fprintf(&b, "\n-f also accepts a file whose name ends in %s.\n", strings.Join(formats, " or "))
	}
	return b.String()
}

// defaultExample generates example arguments for an op that provides none: its positional arguments
// and its required flags.
func (c *opCommand) defaultExample() string {
	samples := map[string]string{hiveID: "h1", "agent": "web", "rack": "r2", "service": "web", "backend": "w1"}
	var words []string
	for _, id := range c.op.IDs {
		words = append(words, cmp.Or(samples[id], "my-"+id))
	}
	for _, f := range c.flags {
		switch {
		case !f.Required || f.Switch() != "":
		case f.Name == confirmField && len(c.op.IDs) > 0: // the flag must repeat the first argument
			words = append(words, "--"+f.flagName, words[0])
		default:
			words = append(words, "--"+f.flagName, f.Sample())
		}
	}
	return strings.Join(words, " ")
}

// sentence capitalizes text and appends a period.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:] + "."
}
