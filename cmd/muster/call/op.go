package call

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/call/internal/document"
	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/wire"
)

// opCommand is the command of one op, as `muster declare set`.
type opCommand struct {
	kong.Plugins     // what follows from the op
	request          `group:"Any op:"`
	connection.Flags `group:"Connection:"`

	function string
	op       spec.Op
	aliases  aliases
	own      reflect.Value // a struct of the op's arguments, then its flags
	flags    []flag
	many     many
	keys     bgpKeys
	yaml     *document.Document // the file of -f, if it is YAML
}

// request are the flags of every op.
type request struct {
	File    *string       `short:"f" placeholder:"FILE" help:"The whole body, as JSON or YAML; - for JSON on standard input. Flags replace its members."`
	Output  output        `short:"o" placeholder:"table|json" help:"By default a table on a terminal, JSON in a pipe."`
	Timeout time.Duration `default:"${timeout}" help:"How long the function may take, at most 60s."`
	ID      *string       `placeholder:"ID" help:"Id of this request. Repeated with it within 10 minutes, a change is done once."`
}

// members are those of a body.
type members map[string]jsontext.Value

func (m members) dry() bool { return string(m["dry_run"]) == "true" }

func (c *opCommand) Run(ctx context.Context, std cli.Streams) error {
	ids, err := c.ids()
	if err != nil {
		return err
	}
	to, err := newCaller(c.Flags, c.Timeout, c.ID)
	if err != nil {
		return err
	}
	defer to.close()
	if c.op.Changes {
		to.advice = repeatIt
	}
	table := c.Output.table(std.Out)
	body, err := c.body(ctx, std, ids, to)
	switch {
	case err != nil && table:
		return to.unsent(ctx, io.Discard, err)
	case err != nil:
		return to.unsent(ctx, std.Out, err)
	case table:
		warnOfConfigs(std.Err, body)
	}
	if c.many.given() {
		return c.runMany(ctx, std, to, ids, body)
	}
	answer, err := c.send(ctx, to, ids, body)
	switch e := answered(answer); {
	case answer == nil:
	case !table:
		printJSON(std.Out, answer)
	case e != nil:
		fmt.Fprint(std.Err, "muster: ", c.view(std.Err).Error(answer), c.hint(e, body))
	default:
		fmt.Fprint(std.Out, c.view(std.Out).Reply(answer))
		if body.dry() {
			say(std.Out, "This was a dry run: nothing was changed.")
		}
	}
	return err
}

func (c *opCommand) send(ctx context.Context, to *caller, ids []string, body members) ([]byte, error) {
	data, err := encode(body)
	if err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	answer, err := to.send(ctx, wire.Subject(c.function, c.op.Name, ids...), data)
	return inFileTerms(c.File, data, answer), err
}

// ids are the names that were given: all of the subject's, or with many hives those behind the hive.
func (c *opCommand) ids() (ids []string, err error) {
	for i := range c.op.IDs {
		if id := c.own.Field(i).Interface().(*string); id != nil {
			ids = append(ids, *id)
		}
	}
	wanted := c.op.IDs
	if c.many.given() {
		wanted = wanted[1:]
	}
	switch {
	case len(ids) > len(wanted):
		return nil, usage("with --hives or --select, leave the hive out of the arguments")
	case len(ids) < len(wanted):
		return nil, usage("expected \"<%s>\"\nSee: muster %s %s --help", strings.Join(wanted[len(ids):], "> <"), c.function, c.aliases.display(c.op.Name))
	}
	for i, id := range ids {
		if err := checkName(wanted[i], id); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// checkName refuses what would make another subject.
func checkName(kind, name string) error {
	if !wire.ValidName(name) {
		return cli.Exit(cli.Refused, fmt.Errorf("%s %.80q is not a name: it must match %s", kind, name, wire.NamePattern))
	}
	return nil
}

// body is what the file says, and the flags over it.
func (c *opCommand) body(ctx context.Context, std cli.Streams, ids []string, to *caller) (members, error) {
	body, err := c.file(ctx, std, ids, to)
	if err != nil {
		return nil, err
	}
	for _, f := range c.flags {
		switch given := f.given.Interface().(type) {
		case *bool:
			_, said := body[f.Name]
			switch {
			case given == nil && (said || !f.unless):
			case given == nil || *given != f.unless:
				body[f.Name] = jsontext.Value(f.Switch())
			default:
				delete(body, f.Name)
			}
		case typed:
			if given.values == nil || f.Blank && slices.Equal(given.values, []string{""}) {
				continue
			}
			if len(f.Choices) > 0 && len(given.values) == 1 {
				given.values[0] = c.aliases.wireName(given.values[0])
			}
			if body[f.Name], err = form.Value(document.FieldType(f.Name, f.Type), given.values, files(ctx, std.In)); err != nil {
				return nil, usage("--%s: %w", f.name, err)
			}
		}
	}
	return body, nil
}

// file reads -f. It is judged here as the function would, since only here the lines of the file are known.
func (c *opCommand) file(ctx context.Context, std cli.Streams, ids []string, to *caller) (members, error) {
	body := members{}
	request, _ := c.op.Types()
	yaml := func(_ context.Context, f spec.File) (_ []byte, err error) {
		if c.yaml, err = document.Single(f.Text, form.Bare(request)); err != nil {
			return nil, err
		}
		return c.yaml.JSON, nil
	}
	formats := map[string]spec.Format{".yaml": yaml, ".yml": yaml}
	maps.Copy(formats, c.op.Command.Formats)
	text, err := source{c.File, formats, ids, c.keys}.read(ctx, std, to)
	if err != nil || text == nil {
		return body, err
	}
	text = c.resolveAliases(text)
	if err = payload.Decode(text, reflect.New(request).Interface()); err == nil {
		err = json.Unmarshal(text, &body)
	}
	if err != nil {
		return nil, cli.Exit(cli.Refused, flaw{c.place(wire.AsError(err).Details), wire.AsError(err)})
	}
	maps.DeleteFunc(body, func(_ string, v jsontext.Value) bool { return v.Kind() == 'n' })
	return body, nil
}

// place names the file of -f, and in YAML the line of the field that an error's details name.
func (c *opCommand) place(details map[string]any) string {
	if field, ok := details["field"].(string); ok && c.yaml != nil {
		return fmt.Sprintf("%s:%d", *c.File, c.line(field))
	}
	return fileName(*c.File)
}

// line returns the line of a field in the YAML file, where it may be written under its alias.
func (c *opCommand) line(field string) int {
	return max(c.yaml.Line(field), c.yaml.Line(c.aliases.display(field)))
}

// files reads what follows an @.
func files(ctx context.Context, stdin io.Reader) form.Files {
	return func(name string) ([]byte, error) {
		if name == "" {
			return nil, errors.New("no file follows the @; is a variable not set?")
		}
		text, err := readUpTo(ctx, name, stdin, manifest.MaxFile)
		switch {
		case err != nil:
			return nil, err
		case len(text) > manifest.MaxFile:
			return nil, fmt.Errorf("%s has more than %d bytes", name, manifest.MaxFile)
		}
		return text, nil
	}
}

func (c *opCommand) view(out io.Writer) reply.View {
	v := reply.View{Screen: screen.Of(out), Now: time.Now(), Named: c.Named(), Omit: c.op.Command.Omit}
	_, v.Type = c.op.Types()
	if !c.op.Changes {
		v.Omit = append([]string{"changed"}, v.Omit...)
	}
	for _, f := range c.flags {
		if f.Name == "after" || f.Name == "before" {
			v.Next = "--" + f.name
		}
	}
	return v
}

// hint names the flag that an error is about; "" when there is none.
func (c *opCommand) hint(e *wire.ErrorBody, body members) string {
	for _, f := range c.flags {
		if f.unless && body[f.Name] != nil && e.Status == 404 || !f.unless && c.File == nil && e.Details["field"] == f.Name {
			return fmt.Sprintf("See --%s: %s\n", f.name, f.help)
		}
	}
	if field, _ := e.Details["field"].(string); c.yaml != nil && c.line(field) != c.yaml.Line("") {
		return fmt.Sprintf("See %s\n", screen.Safe(c.place(e.Details)))
	}
	return ""
}
