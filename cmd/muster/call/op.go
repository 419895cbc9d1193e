package call

import (
	"context"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/call/internal/document"
	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/internal/custom"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/wire"
)

// opCommand is the command for one op, such as `muster declare set`. Its positional arguments are
// the parameters of the op's NATS subject (op.IDs), such as a hive's name, and its flags are the
// fields of the request body. grammar.go generates both from the op's description.
type opCommand struct {
	kong.Plugins     // the generated arguments and flags
	commonFlags      `group:"Request:"`
	connection.Flags `group:"Connection:"`

	function string // name of the function that has the op
	op       spec.Op
	// the CLI's alternatives to the API's names for the op, its fields and their values
	aliases   aliases
	parsed    reflect.Value  // generated struct that kong fills: the op's arguments, then its flags
	flags     []fieldFlag    // one for each field of the request body
	multiHive multiHiveFlags // --hives and --select, which run the op on many hives
	keys      bgpKeys        // --bgp-key, which supplies the secrets that a rack's TOML file refers to
	label     labelFlags
	yaml      *document.Document // the file given with -f, if it is YAML
	raw       []byte             // the body of an op that takes no JSON
}

// commonFlags holds the flags that the commands of all ops have.
type commonFlags struct {
	File    *string            `short:"f" placeholder:"FILE" help:"Read the body from a JSON or YAML file, or as JSON from standard input with -. Flags override its fields."`
	Output  cmdio.OutputFormat `short:"o" placeholder:"table|json" help:"Output format. The default is a table on a terminal and JSON in a pipe."`
	Timeout time.Duration      `default:"${timeout}" help:"Deadline for the request and its retries."`
	ID      *string            `placeholder:"ID" help:"Idempotency key. A repeat with the same id within 10 minutes is not applied again. The default is a new id."`
}

// requestBody holds the top-level fields of a request as raw JSON.
type requestBody map[string]jsontext.Value

func (b requestBody) isDryRun() bool { return string(b["dry_run"]) == "true" }

// Run builds the request from the arguments and flags, sends it, and prints the reply.
func (c *opCommand) Run(ctx context.Context, std cli.Streams) (err error) {
	ids, err := c.subjectNames()
	if err != nil {
		return err
	}
	client, err := caller.New(c.Flags, c.Timeout, c.ID)
	if err != nil {
		return err
	}
	defer client.Close()
	defer func() { err = client.AdviseRetry(err) }()
	client.Function, client.Op = c.function, &c.op
	useTable := c.Output.UseTable(std.Out)
	var body requestBody
	if c.op.TakesRaw() {
		c.raw, err = readRaw(ctx, std, c.File)
	} else {
		body, err = c.buildBody(ctx, std, ids, client)
	}
	// If the body is invalid, ReportUnsent prints a JSON error reply to the given writer. Table
	// output discards that reply.
	switch {
	case err != nil && useTable:
		return client.ReportUnsent(ctx, io.Discard, err)
	case err != nil:
		return client.ReportUnsent(ctx, std.Out, err)
	case useTable:
		printConfigWarnings(std.Err, body)
	}
	if c.multiHive.isSet() {
		return c.runOnHives(ctx, std, client, ids, body)
	}
	if err := c.checkStops(ctx, std.Err, client, ids, body); err != nil {
		return err
	}
	response, err := c.send(ctx, client, ids, body)
	switch e := caller.ParseErrorReply(response); {
	case response == nil: // no reply arrived; err gives the reason
	case !useTable:
		cmdio.PrintJSON(std.Out, response)
	case e != nil:
		fmt.Fprint(std.Err, "muster: ", c.view(std.Err).Error(response), c.hint(e, body))
	default:
		fmt.Fprint(std.Out, c.view(std.Out).Reply(response))
		if body.isDryRun() {
			cmdio.PrintWrapped(std.Out, "This was a dry run: nothing was changed.")
		}
	}
	return err
}

// send sends the op's request, with ids as the parameters of its subject. It returns the body of
// the reply, or nil if none arrived. For an error reply it returns both the body and an error. If
// -f named a TOML file with a rack's config, an error reply is rewritten to use that file's field
// names.
func (c *opCommand) send(ctx context.Context, client *caller.Client, ids []string, body requestBody) ([]byte, error) {
	data, err := caller.Encode(body)
	if err != nil {
		return nil, fmt.Errorf("encode the request: %w", err)
	}
	if c.op.TakesRaw() {
		data = c.raw
	}
	response, err := client.Send(ctx, c.subject(ids), data)
	return translateRackError(c.File, data, response), err
}

// subject returns the subject of a request with the given arguments.
func (c *opCommand) subject(ids []string) string {
	if c.op.TextKey {
		ids = []string{wire.EscapeKey(ids[0])}
	}
	if c.op.ReadOnly {
		return custom.ReadSubject(c.function, c.op.Name, ids[0])
	}
	return wire.Subject(c.function, c.op.Name, ids...)
}

// subjectNames validates and returns the positional arguments. With --hives or --select, the first
// argument, the hive's name, must be left out and is not in the result.
func (c *opCommand) subjectNames() (ids []string, err error) {
	for i := range c.op.IDs {
		if id := c.parsed.Field(i).Interface().(*string); id != nil {
			ids = append(ids, *id)
		}
	}
	expected := c.op.IDs
	if c.multiHive.isSet() {
		expected = expected[1:]
	}
	switch {
	case len(ids) > len(expected):
		return nil, cmdio.UsageErrorf("omit the hive argument when you use --hives or --select")
	case len(ids) < len(expected):
		return nil, cmdio.UsageErrorf("expected \"<%s>\"\nSee: muster %s %s --help", strings.Join(expected[len(ids):], "> <"), c.function, c.aliases.display(c.op.Name))
	}
	check := checkName
	if c.op.TextKey {
		check = cmdio.CheckKey
	}
	for i, id := range ids {
		if err := check(expected[i], id); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// checkName rejects a name that is not a valid subject token. A name with a dot, for example, would
// address a different subject.
func checkName(kind, name string) error {
	if !wire.ValidName(name) {
		if kind == wire.Secret {
			name = "[hidden]" // it may be the value, or NAME=VALUE
		}
		return cli.Exit(cli.Refused, fmt.Errorf("invalid %s name %.80q: it must match %s", kind, name, wire.NamePattern))
	}
	return nil
}

// buildBody reads the file given with -f, if any, and overrides its fields with the flags.
func (c *opCommand) buildBody(ctx context.Context, std cli.Streams, ids []string, client *caller.Client) (requestBody, error) {
	body, err := c.readFile(ctx, std, ids, client)
	if err != nil {
		return nil, err
	}
	for _, f := range c.flags {
		switch value := f.value.Interface().(type) {
		// An inverted flag turns off a field that the CLI sets by default. For example, --add turns
		// off the field that requires an agent or hive to be declared already.
		case *bool:
			_, inFile := body[f.Name]
			switch {
			// An op that enforces required fields tells false from absent.
			case c.op.Required && f.Switch() == "true" && (value != nil || f.Required && !inFile):
				body[f.Name] = jsontext.Value(strconv.FormatBool(value != nil && *value))
			case value == nil && (inFile || !f.inverted): // no flag: keep the file's value, if any
			case value == nil || *value != f.inverted: // the field is on, by default or by the flag
				body[f.Name] = jsontext.Value(f.Switch()) // true, or {} for a field that is an empty struct
			default:
				delete(body, f.Name)
			}
		case cmdio.Repeated:
			if value.Values == nil || f.Blank && (!c.op.Required || !f.Required) && slices.Equal(value.Values, []string{""}) {
				continue // not given, or "" for a field (f.Blank) in which that means the default, as in --after=""
			}
			if len(f.Choices) > 0 && len(value.Values) == 1 {
				value.Values[0] = c.aliases.wireName(value.Values[0])
			}
			if body[f.Name], err = form.Value(document.FieldType(f.Name, f.Type), value.Values, cmdio.FileReader(ctx, std.In)); err != nil {
				return nil, cmdio.UsageErrorf("--%s: %w", f.flagName, err)
			}
		}
	}
	return body, nil
}

// readFile reads the file given with -f, and returns an empty body if there is none. It decodes the
// file as strictly as the server would, because only the client can report errors with the file's
// line numbers. Null fields are dropped.
func (c *opCommand) readFile(ctx context.Context, std cli.Streams, ids []string, client *caller.Client) (requestBody, error) {
	body := requestBody{}
	requestType, _ := c.op.Types()
	convertYAML := func(_ context.Context, f spec.File) (_ []byte, err error) {
		if c.yaml, err = document.Single(f.Text, form.Bare(requestType)); err != nil {
			return nil, err
		}
		return c.yaml.JSON, nil
	}
	formats := map[string]spec.Format{".yaml": convertYAML, ".yml": convertYAML}
	maps.Copy(formats, c.op.Command.Formats)
	text, err := bodySource{c.File, formats, ids, c.keys}.read(ctx, std, client)
	if err != nil || text == nil {
		return body, err
	}
	text = c.resolveAliases(text)
	decode := payload.Decode
	if c.op.Lenient {
		decode = payload.DecodeLenient
	}
	if err = decode(text, reflect.New(requestType).Interface()); err == nil {
		err = json.Unmarshal(text, &body)
	}
	if err != nil {
		return nil, cli.Exit(cli.Refused, fileError{c.location(wire.AsError(err).Details), wire.AsError(err)})
	}
	maps.DeleteFunc(body, func(_ string, v jsontext.Value) bool { return v.Kind() == 'n' })
	return body, nil
}

// location returns the name of the file given with -f. For a YAML file it appends the line of the
// field that an error's details name.
func (c *opCommand) location(details map[string]any) string {
	if field, ok := details["field"].(string); ok && c.yaml != nil {
		return fmt.Sprintf("%s:%d", *c.File, c.line(field))
	}
	return cmdio.DisplayFileName(*c.File)
}

// line returns the line of a field in the YAML file, which may use the field's alias instead of its
// name.
func (c *opCommand) line(field string) int {
	return max(c.yaml.Line(field), c.yaml.Line(c.aliases.display(field)))
}

// view returns the settings for rendering the op's replies as tables on out.
func (c *opCommand) view(out io.Writer) reply.View {
	// Named replaces NATS public keys in the output with user names.
	v := reply.View{Screen: screen.Of(out), Now: time.Now(), Named: c.Named(), Omit: c.op.Command.Omit}
	_, v.Type = c.op.Types()
	if !c.op.Changes { // the "changed" field means nothing in the reply to a read
		v.Omit = append([]string{"changed"}, v.Omit...)
	}
	for _, f := range c.flags {
		if f.Name == "after" || f.Name == "before" { // the cursor of a paginated op
			v.Next = "--" + f.flagName
		}
	}
	return v
}

// hint returns a line to print after an error reply, or "". The line points to the flag, or the
// place in the YAML file, that the user should change.
func (c *opCommand) hint(e *wire.ErrorBody, body requestBody) string {
	for _, f := range c.flags {
		// The field of an inverted flag was sent, so the request was not allowed to add the missing
		// target.
		if f.inverted && body[f.Name] != nil && e.Status == 404 {
			return fmt.Sprintf("Use --%s to declare it. Without a config, it runs no program.\n", f.flagName)
		}
		if !f.inverted && c.File == nil && e.Details["field"] == f.Name {
			return fmt.Sprintf("See --%s: %s\n", f.flagName, f.help)
		}
	}
	// For a field that is not in the file, Line falls back to Line(""), the first line of the
	// document. Give no hint then.
	if field, _ := e.Details["field"].(string); c.yaml != nil && c.line(field) != c.yaml.Line("") {
		return fmt.Sprintf("See %s\n", screen.Safe(c.location(e.Details)))
	}
	return ""
}
