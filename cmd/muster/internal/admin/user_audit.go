package admin

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/internal/server/audit"
	"muster/internal/server/users"
)

type userAudit struct {
	connection.Flags
	Name   string `arg:"" optional:"" help:"List only the entries of this user, such as operator:alice."`
	Since  string `default:"24h" placeholder:"TIME" help:"List the entries from this time on: an age such as 90m or 7d, a date in UTC, or a time such as 2030-01-31T09:00:00Z (default ${default})."`
	Until  string `placeholder:"TIME" help:"List only the entries before this time."`
	Output string `short:"o" enum:"table,json" default:"table" help:"Output format: table, or json with one entry per line."`
}

// Help is printed by muster user audit --help.
func (userAudit) Help() string {
	return `It lists changes, reads of logs, fetches of secrets, backups and refused requests, oldest first. It shows no request's body.

    muster user audit
    muster user audit operator:alice --since 7d`
}

// parseTime parses the value of --since or --until.
func parseTime(text string, now time.Time) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		return now.AddDate(0, 0, -int(days)), nil
	} else if age, err := time.ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	return time.Time{}, fmt.Errorf("%q is not an age such as 90m or 7d, a date such as 2030-01-31, or a time such as 2030-01-31T09:00:00Z", text)
}

func (c userAudit) filter(now time.Time) (f audit.Filter, err error) {
	f.User = c.Name
	if f.Since, err = parseTime(c.Since, now); err != nil {
		return f, fmt.Errorf("--since: %w", err)
	} else if c.Until == "" {
		return f, nil
	} else if f.Until, err = parseTime(c.Until, now); err != nil {
		return f, fmt.Errorf("--until: %w", err)
	} else if !f.Since.Before(f.Until) {
		return f, fmt.Errorf("--until must be later than --since, which is %s", c.Since)
	}
	return f, nil
}

var errOlderNode = &users.Refusal{Reason: users.Invalid, Message: "this node runs a release without the audit; upgrade it"}

func (c userAudit) Run(ctx context.Context, std cli.Streams) error {
	filter, err := c.filter(time.Now())
	if err != nil {
		return cli.Exit(cli.Usage, err)
	}
	return asAdmin(ctx, c.Flags, "read the audit", func(ctx context.Context, nc *nats.Conn) error {
		if ops, err := users.Ops(ctx, nc); err != nil || !slices.Contains(ops, users.OpAudit) {
			return cmp.Or(err, error(errOlderNode))
		}
		ask := func(q audit.Query) (audit.Page, error) {
			page, err := askAudit(ctx, nc, q)
			if page.Discarded != "" {
				fmt.Fprintln(std.Err, "incomplete:", screen.Safe(page.Discarded))
			}
			return page, err
		}
		all, err := ask(audit.Query{})
		if err != nil {
			return err
		}
		out := auditOutput{out: bufio.NewWriter(std.Out), screen: screen.Of(std.Out), isJSON: c.Output == "json"}
		err = audit.Merge(all.Sources, filter, ask, func(_ string, e audit.Entry) error { return out.add(e) })
		if err == nil && out.count == 0 {
			fmt.Fprintf(std.Err, "no entry matches since %s; see --since, and give a user in full, as in operator:alice\n", filter.Since.UTC().Format(time.RFC3339))
		}
		return errors.Join(err, out.flush())
	})
}

func askAudit(ctx context.Context, nc *nats.Conn, q audit.Query) (audit.Page, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return users.Call[audit.Page](ctx, nc, users.OpAudit, q)
}

// auditOutput prints entries as they arrive, because there may be millions.
type auditOutput struct {
	out    *bufio.Writer
	screen screen.Screen
	isJSON bool
	rows   [][]screen.Cell
	count  int
}

// rowsPerTable is how many rows share their columns' widths.
const rowsPerTable = 1000

func (o *auditOutput) add(e audit.Entry) error {
	if o.count++; o.isJSON {
		return json.NewEncoder(o.out).Encode(e)
	}
	if o.rows = append(o.rows, row(timestamp(e.Time), e.User, e.Action, e.Target, e.Result)); len(o.rows) == rowsPerTable {
		return o.flush()
	}
	return nil
}

func (o *auditOutput) flush() error {
	if len(o.rows) > 0 {
		fmt.Fprint(o.out, o.screen.Table([]string{"time", "user", "action", "target", "result"}, o.rows))
	}
	o.rows = nil
	return o.out.Flush()
}
