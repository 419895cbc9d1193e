package call

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/muster/call/form"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// This file runs one op on many hives, for --hives and --select.

const (
	// An op's subject ends in parameters, whose names are listed in op.IDs. hiveID is the name of
	// the parameter that identifies a hive. An op accepts --hives and --select if that parameter
	// comes first.
	hiveID = "hive"
	// confirmField is the request field in which the user must repeat the name of the hive or rack
	// that a destructive op acts on.
	confirmField = "confirm"
)

// multiHiveFlags holds the flags that replace an op's hive argument with a set of hives.
type multiHiveFlags struct {
	Hives  cmdio.Repeated `group:"Many hives:" xor:"many" placeholder:"HIVE,...|@FILE" help:"Run on each of these hives. A file lists one name per line."`
	Select cmdio.Repeated `group:"Many hives:" xor:"many" placeholder:"NAME=VALUE,..." help:"Run on each declared hive that has all of these labels."`
	Yes    bool           `group:"Many hives:" short:"y" help:"Do not ask for confirmation."`
}

func (m multiHiveFlags) isSet() bool { return m.Hives.Values != nil || m.Select.Values != nil }

func (c *opCommand) acceptsManyHives() bool { return len(c.op.IDs) > 0 && c.op.IDs[0] == hiveID }

// resolveHives returns the hives that the flags select, sorted and without duplicates. It fails if
// there are none. With --select, the result also includes every hive whose stored labels or
// declaration the server cannot read, because such a hive might match. unreadable maps each such
// hive to the code of the read error.
func (m multiHiveFlags) resolveHives(ctx context.Context, client *caller.Client, read form.Files) (hives []string, unreadable map[string]wire.Code, err error) {
	unreadable = map[string]wire.Code{}
	if m.Select.Values != nil {
		hives, err = m.listByLabels(ctx, client, read, unreadable)
	} else if err = m.Hives.DecodeInto(&hives, read); err != nil {
		err = cmdio.UsageErrorf("--hives: %w", err)
	}
	if err != nil {
		return nil, nil, err
	}
	if len(hives) == 0 {
		return nil, nil, cli.Exit(cli.Refused, errors.New("no hives were selected; nothing was done"))
	}
	for _, hive := range hives {
		if err := checkName(hiveID, hive); err != nil {
			return nil, nil, err
		}
	}
	slices.Sort(hives)
	return slices.Compact(hives), unreadable, nil
}

// listByLabels returns the hives that match --select, from all pages of the op declare.list. It
// adds the entries that have an error to unreadable.
func (m multiHiveFlags) listByLabels(ctx context.Context, client *caller.Client, read form.Files, unreadable map[string]wire.Code) (hives []string, err error) {
	var labels map[string]string
	if err := m.Select.DecodeInto(&labels, read); err != nil {
		return nil, cmdio.UsageErrorf("--select: %w", err)
	}
	if len(labels) == 0 {
		return nil, cmdio.UsageErrorf("--select needs at least one label")
	}
	lines, err := client.ListHives(ctx, labels)
	for _, h := range lines {
		if hives = append(hives, h.Hive); h.Error != "" {
			unreadable[h.Hive] = h.Error
		}
	}
	return hives, err
}

// runOnHives sends the op's request once for each selected hive and prints the replies. ids are the
// values of the subject parameters that follow the hive. A failure for one hive does not stop the
// other requests. The command exits with the highest exit code that any of the requests produced.
func (c *opCommand) runOnHives(ctx context.Context, std cli.Streams, client *caller.Client, ids []string, body requestBody) error {
	// If the op has a confirm field, the user confirms once for all hives, with --yes or at the
	// prompt, and each request gets its own hive's name in that field. A prompt needs a terminal.
	needsConfirm := slices.ContainsFunc(c.flags, func(f fieldFlag) bool { return f.Name == confirmField })
	if needsConfirm && (body[confirmField] != nil || !c.multiHive.Yes && !std.Attended()) {
		return cmdio.UsageErrorf("--confirm applies to a single hive; for many hives, use --yes or confirm on a terminal")
	}
	hives, unreadable, err := c.multiHive.resolveHives(ctx, client, cmdio.FileReader(ctx, std.In))
	if err == nil {
		err = client.Connect()
	}
	if err == nil {
		err = c.checkStops(ctx, std.Err, client, hives, body)
	}
	if err == nil && c.op.Changes && !body.isDryRun() && !c.multiHive.Yes && std.Attended() {
		action := strings.Join(append([]string{c.function, c.op.Name}, ids...), " ")
		err = std.Confirm(ctx, fmt.Sprintf("%s on %s: %s.\nContinue?", action, screen.Count(len(hives), hiveID), cmdio.AbbreviateList(hives)))
	}
	if err != nil {
		return err
	}
	responses := make([][]byte, len(hives))
	errs := client.ForEachHive(ctx, len(hives), func(ctx context.Context, i int) (err error) {
		if code := unreadable[hives[i]]; code != "" {
			return cli.Exit(caller.ExitCodeForStatus(code.Status()), wire.Errorf(code, "skipped: the hive's labels or declaration cannot be read"))
		}
		body := maps.Clone(body)
		if needsConfirm {
			body[confirmField] = []byte(strconv.Quote(hives[i]))
		}
		responses[i], err = c.send(ctx, client, append([]string{hives[i]}, ids...), body)
		return err
	})
	var failed []string
	hint := ""
	for i, err := range errs {
		if err == nil {
			continue
		}
		e := caller.ParseErrorReply(responses[i])
		if e == nil { // no error reply arrived, as after a timeout
			e = new(client.ErrorBody(err))
		}
		if responses[i], err = caller.Encode(caller.HiveError{Hive: hives[i], ErrorBody: *e}); err != nil {
			return fmt.Errorf("encode the error of hive %s: %w", hives[i], err)
		}
		// A hint names the flag or input to correct. Only one is printed; max prefers any hint to
		// the empty string.
		failed, hint = append(failed, hives[i]), max(hint, c.hint(e, body))
	}
	c.printReplies(std, hives, responses, body)
	if failed != nil {
		text := fmt.Sprintf("%d of %s failed: %s\n%s", len(failed), screen.Count(len(hives), hiveID), cmdio.AbbreviateList(failed), hint)
		return cli.Exit(cmdio.MaxExitCode(errs), errors.New(strings.TrimSpace(text)))
	}
	return nil
}

// printReplies prints the replies of all hives: as lines of JSON, as one table with a row per hive
// if the op changes state, or else as one section per hive.
func (c *opCommand) printReplies(std cli.Streams, hives []string, responses [][]byte, body requestBody) {
	switch {
	case !c.Output.UseTable(std.Out):
		for _, response := range responses {
			cmdio.PrintJSON(std.Out, response)
		}
	case c.op.Changes:
		fmt.Fprint(std.Out, c.view(std.Out).Rows(hiveID, hives, responses))
		if body.isDryRun() {
			cmdio.PrintWrapped(std.Out, "This was a dry run: nothing was changed.")
		}
	default:
		fmt.Fprint(std.Out, c.view(std.Out).Replies(hiveID, hives, responses))
	}
}
