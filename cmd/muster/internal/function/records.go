package function

import (
	"context"
	"fmt"
	"strings"

	"muster/cmd/muster/call/reply"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/wire"
)

// This file has the commands that list what belongs to a key, or to all keys.

// Keyed holds their arguments.
type Keyed struct {
	Named
	Key   *string `arg:"" optional:"" help:"Key of a record, such as 10.0.0.7. The default is all keys."`
	Limit int     `placeholder:"N" help:"Maximum number of lines, up to 256. The default is 20."`
}

// query is [ask] for the request that body builds from the key, which is "" for all keys.
func query[Body, Reply any](ctx context.Context, std cli.Streams, k Keyed, op string, body func(key string) Body, table func(Reply, reply.View, []byte) string) error {
	var key string
	if k.Key != nil {
		key = *k.Key
		if err := cmdio.CheckKey("key", key); err != nil {
			return err
		}
	}
	client, err := k.open(nil)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = ask(ctx, std, k.Named, client, op, body(key), table)
	return err
}

// sentence returns a line of text, wrapped to the screen.
func sentence(v reply.View, format string, args ...any) string {
	return strings.Join(screen.Wrap(fmt.Sprintf(format, args...), v.Screen.Width), "\n") + "\n"
}

// history is the command `muster function history`.
type history struct {
	Keyed
	Before uint64 `placeholder:"N" help:"Continue with older changes. Pass the \"next\" value of the previous page."`
}

// Help is printed by muster function history --help.
func (history) Help() string {
	return `Each line has the record after the change. A table shortens long records, and -o json does not. For example:

    muster function history limiter 10.0.0.7`
}

// Run prints one page of changes.
func (c history) Run(ctx context.Context, std cli.Streams) error {
	return query(ctx, std, c.Keyed, "history", func(key string) wire.FunctionHistoryQuery {
		return wire.FunctionHistoryQuery{Key: key, Before: c.Before, Limit: c.Limit}
	}, c.table)
}

func (c history) table(h wire.FunctionHistory, v reply.View, response []byte) string {
	v.Omit, v.Next = []string{"function", "discarded"}, "--before"
	if c.Key != nil {
		v.Omit = append(v.Omit, "key")
	}
	text := "No changes are stored.\n"
	if len(h.Changes) > 0 || h.Next != 0 {
		text = v.Reply(response)
	}
	if h.Discarded {
		text += "Older changes have been discarded.\n"
	}
	return text
}

// timers is the command `muster function timers`.
type timers struct{ Keyed }

// Help is printed by muster function timers --help.
func (timers) Help() string {
	return `A time in the past means that the timer is late: the function is stopped or busy, or the timer keeps failing. For example:

    muster function timers ipam racks`
}

// Run prints the soonest timers.
func (c timers) Run(ctx context.Context, std cli.Streams) error {
	return query(ctx, std, c.Keyed, "timers", func(key string) wire.FunctionTimersQuery {
		return wire.FunctionTimersQuery{Key: key, Limit: c.Limit}
	}, timersTable)
}

func timersTable(t wire.FunctionTimers, v reply.View, response []byte) (text string) {
	if v.Omit = []string{"function", "waiting", "complete"}; len(t.Timers) > 0 {
		text = v.Reply(response)
	}
	switch {
	case !t.Complete:
		text += sentence(v, "Only %d timers could be read in time, so sooner ones may be missing. Name a key, or raise --timeout.", t.Waiting)
	case t.Waiting == 0:
		text += "No timers are waiting.\n"
	case t.Waiting > len(t.Timers):
		text += sentence(v, "These are the first %d of %d.", len(t.Timers), t.Waiting)
	}
	return text
}
