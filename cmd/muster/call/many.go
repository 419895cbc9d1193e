package call

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
	"muster/wire"
)

const (
	hiveID  = "hive"    // an op with this first id takes many hives
	confirm = "confirm" // a member that repeats the first id
)

// many are the flags of an op on one hive.
type many struct {
	Hives  typed `group:"Many hives:" xor:"many" placeholder:"HIVE,...|@FILE" help:"Ask for each of these hives. A file has a name a line."`
	Select typed `group:"Many hives:" xor:"many" placeholder:"NAME=VALUE,..." help:"Ask for each declared hive that has all of these labels."`
	Yes    bool  `group:"Many hives:" short:"y" help:"On a terminal, do not ask before they are changed."`
}

func (m many) given() bool { return m.Hives.values != nil || m.Select.values != nil }

func (c *opCommand) takesMany() bool { return len(c.op.IDs) > 0 && c.op.IDs[0] == hiveID }

// into reads a flag into a variable.
func (t typed) into(v any, read form.Files) error {
	text, err := form.Value(reflect.TypeOf(v), t.values, read)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// hives are those that the flags name, each once and in order. There is at least one. Of the unsure ones nobody knows whether
// they are selected.
func (m many) hives(ctx context.Context, to *caller, read form.Files) (hives []string, unsure map[string]wire.Code, err error) {
	unsure = map[string]wire.Code{}
	if m.Select.values != nil {
		hives, err = m.selected(ctx, to, read, unsure)
	} else if err = m.Hives.into(&hives, read); err != nil {
		err = usage("--hives: %w", err)
	}
	if err != nil {
		return nil, nil, err
	}
	if len(hives) == 0 {
		return nil, nil, cli.Exit(cli.Refused, errors.New("no hive is selected; nothing was done"))
	}
	for _, hive := range hives {
		if err := checkName(hiveID, hive); err != nil {
			return nil, nil, err
		}
	}
	slices.Sort(hives)
	return slices.Compact(hives), unsure, nil
}

func (m many) selected(ctx context.Context, to *caller, read form.Files, unsure map[string]wire.Code) (hives []string, err error) {
	var labels map[string]string
	if err := m.Select.into(&labels, read); err != nil {
		return nil, usage("--select: %w", err)
	}
	if len(labels) == 0 {
		return nil, usage("--select names no label")
	}
	for after := ""; ; {
		var page wire.Hives
		if err := to.ask(ctx, wire.Subject(wire.Declare, "list"), wire.HiveQuery{Select: labels, After: after}, &page); err != nil {
			return nil, err
		}
		for _, h := range page.Hives {
			if hives = append(hives, h.Hive); h.Error != "" {
				unsure[h.Hive] = h.Error
			}
		}
		if after = page.Next; after == "" {
			return hives, nil
		}
	}
}

// runMany asks for the op on each hive. One that fails stops no other; the exit code is the highest of all.
func (c *opCommand) runMany(ctx context.Context, std cli.Streams, to *caller, ids []string, body members) error {
	confirms := slices.ContainsFunc(c.flags, func(f flag) bool { return f.Name == confirm })
	if confirms && (body[confirm] != nil || !c.many.Yes && !std.Attended()) {
		return usage("--confirm names one hive: confirm many with --yes in its place, or on a terminal")
	}
	hives, unsure, err := c.many.hives(ctx, to, files(ctx, std.In))
	if err == nil {
		err = to.connect()
	}
	if err == nil && c.op.Changes && !body.dry() && !c.many.Yes && std.Attended() {
		what := strings.Join(append([]string{c.function, c.op.Name}, ids...), " ")
		err = std.Confirm(ctx, fmt.Sprintf("%s on %s: %s.\nGo on?", what, screen.Count(len(hives), hiveID), some(hives)))
	}
	if err != nil {
		return err
	}
	answers := make([][]byte, len(hives))
	errs := to.each(ctx, len(hives), func(ctx context.Context, i int) (err error) {
		if code := unsure[hives[i]]; code != "" {
			return cli.Exit(exitCode(code.Status()), wire.Errorf(code, "not asked: its labels or its declaration cannot be read"))
		}
		body := maps.Clone(body)
		if confirms {
			body[confirm] = []byte(strconv.Quote(hives[i]))
		}
		answers[i], err = c.send(ctx, to, append([]string{hives[i]}, ids...), body)
		return err
	})
	var failed []string
	hint := ""
	for i, err := range errs {
		if err == nil {
			continue
		}
		e := answered(answers[i])
		if e == nil {
			e = new(to.bodyOf(err))
		}
		if answers[i], err = encode(failure{hives[i], *e}); err != nil {
			return fmt.Errorf("encode the error of hive %s: %w", hives[i], err)
		}
		failed, hint = append(failed, hives[i]), max(hint, c.hint(e, body))
	}
	c.printMany(std, hives, answers, body)
	if failed != nil {
		text := fmt.Sprintf("%d of %s failed: %s\n%s", len(failed), screen.Count(len(hives), hiveID), some(failed), hint)
		return cli.Exit(worst(errs), errors.New(strings.TrimSpace(text)))
	}
	return nil
}

func (c *opCommand) printMany(std cli.Streams, hives []string, answers [][]byte, body members) {
	switch {
	case !c.Output.table(std.Out):
		for _, answer := range answers {
			printJSON(std.Out, answer)
		}
	case c.op.Changes:
		fmt.Fprint(std.Out, c.view(std.Out).Rows(hiveID, hives, answers))
		if body.dry() {
			say(std.Out, "This was a dry run: nothing was changed.")
		}
	default:
		fmt.Fprint(std.Out, c.view(std.Out).Replies(hiveID, hives, answers))
	}
}
