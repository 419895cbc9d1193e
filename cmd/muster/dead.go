package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/screen"
	"muster/internal/custom"
	"muster/wire"
)

// dead holds the subcommands of `muster dead`, which manage dead letters.
type dead struct {
	List    deadList    `cmd:"" help:"Print a line for each dead trigger: its number, the time of failure, its subject, the error code, the number of deliveries, and the key if the subject escapes it."`
	Show    deadShow    `cmd:"" help:"Print one dead trigger: its original headers, the reason for its failure, and its data."`
	Replay  deadReplay  `cmd:"" help:"Publish dead triggers again and remove them from the list."`
	Discard deadDiscard `cmd:"" help:"Remove dead triggers from the list without replaying them."`
}

// Help is printed by muster dead --help.
func (dead) Help() string {
	return `A trigger that fails permanently, or has not succeeded after 20 deliveries, is stored in the stream ` + wire.StreamDead + `. Its number is its sequence in that stream. Readers may list dead triggers. Operators may also replay, discard and show them, with secret values masked.`
}

// deadFilter selects dead letters by their function.
type deadFilter struct {
	Function *string `placeholder:"NAME" help:"Select the dead triggers for this function, and those of its fetches and effects."`
}

func (d deadFilter) matches(subject string) bool {
	if d.Function == nil {
		return true
	}

	tokens := strings.Split(subject, ".") // muster.dead.<function>.<op>
	return len(tokens) > 2 && (tokens[2] == *d.Function || tokens[2] == custom.Jobs(*d.Function))
}

// forEach calls f for each dead letter that matches, in order.
func (d deadFilter) forEach(ctx context.Context, letters deadLetters, f func(wire.DeadLetterLine) error) error {
	for page := (wire.Page{}); ; {
		list, err := letters.List(ctx, page)
		if err != nil {
			return err
		}
		for _, line := range list.Letters {
			if !d.matches(line.Subject) {
				continue
			}
			if err := f(line); err != nil {
				return err
			}
		}
		if page.After = list.Next; page.After == "" {
			return nil
		}
	}
}

// typedKey returns a suffix for a line with subject: the key in which the subject ends, if that is escaped.
func typedKey(subject string) string {
	token := subject[strings.LastIndexByte(subject, '.')+1:]
	if key, ok := wire.UnescapeKey(token); ok && key != token {
		return " key " + screen.Safe(key)
	}
	return ""
}

type deadList struct {
	connection.Flags
	deadFilter
}

func (c deadList) Run(ctx context.Context, std cli.Streams) error {
	return withDeadLetters(ctx, c.Flags, "list dead triggers", func(ctx context.Context, letters deadLetters) error {
		return c.forEach(ctx, letters, func(l wire.DeadLetterLine) error {
			_, err := fmt.Fprintf(std.Out, "%d %s %s %s %d%s\n", l.Number, l.Time.Format(time.RFC3339), screen.Safe(l.Subject), screen.Safe(l.Code), l.Deliveries, typedKey(l.Subject))
			return err
		})
	})
}

type deadShow struct {
	connection.Flags
	N uint64 `arg:"" help:"Number of the dead trigger."`
}

func (c deadShow) Run(ctx context.Context, std cli.Streams) error {
	return withDeadLetters(ctx, c.Flags, "show dead trigger", func(ctx context.Context, letters deadLetters) error {
		l, err := letters.Show(ctx, c.N)
		if err != nil {
			return err
		}
		fmt.Fprintf(std.Out, "%s%s\n%s\n", screen.Safe(l.Subject), typedKey(l.Subject), l.Time.Format(time.RFC3339))
		for _, name := range slices.Sorted(maps.Keys(l.Header)) {
			for _, value := range l.Header[name] {
				fmt.Fprintln(std.Out, screen.Safe(name+": "+value))
			}
		}
		cmdio.PrintJSON(std.Out, []byte("\n"+l.Data)) // escapes what a terminal would interpret
		return nil
	})
}

// deadSelection holds the arguments of the commands that remove dead letters.
type deadSelection struct {
	connection.Flags
	deadFilter
	N   []uint64 `arg:"" optional:"" help:"Numbers of the dead triggers."`
	All bool     `help:"Select all current dead triggers."`
}

type deadReplay struct{ deadSelection }

// Help is printed by muster dead replay --help.
func (deadReplay) Help() string {
	return `A replayed trigger keeps its source and ID. If the original did take effect, a replay within 24 hours of it is not applied again. Running this command twice is safe: replayed triggers leave the list, and if a broken connection leaves one behind, the trigger stream discards its second replay as a duplicate. A trigger that fails again gets a new number. One whose data was not kept cannot be replayed, and --all and --function skip it.`
}

func (c deadReplay) Run(ctx context.Context, std cli.Streams) error {
	return c.remove(ctx, std, "replay dead triggers", deadLetters.Replay)
}

type deadDiscard struct{ deadSelection }

func (c deadDiscard) Run(ctx context.Context, std cli.Streams) error {
	return c.remove(ctx, std, "discard dead triggers", deadLetters.Discard)
}

// remove calls do for each selected dead letter, and prints the results.
func (c deadSelection) remove(ctx context.Context, std cli.Streams, action string, do func(deadLetters, context.Context, uint64) (wire.DeadLetterRemoved, error)) error {
	selectsMany := c.All || c.Function != nil
	if selectsMany == (len(c.N) > 0) {
		return cli.Exit(cli.Usage, errors.New("give either the numbers of dead triggers, or --all or --function"))
	}
	return withDeadLetters(ctx, c.Flags, action, func(ctx context.Context, letters deadLetters) error {
		numbers := c.N
		if selectsMany { // list them first, because a replay that fails adds a dead letter
			if err := c.forEach(ctx, letters, func(l wire.DeadLetterLine) error { numbers = append(numbers, l.Number); return nil }); err != nil {
				return err
			}
		}
		for _, n := range numbers {
			r, err := do(letters, ctx, n)
			switch {
			case err != nil && selectsMany && wire.AsError(err).Code == wire.InvalidRequest:
				_, err = fmt.Fprintf(std.Err, "muster: %s\n", wire.AsError(err).Message)
			case err != nil:
			case !r.Changed:
				_, err = fmt.Fprintf(std.Err, "muster: dead trigger %d no longer exists; it was replayed or removed\n", n)
			case r.Trigger == "":
				_, err = fmt.Fprintf(std.Out, "%d discarded\n", n)
			default:
				_, err = fmt.Fprintf(std.Out, "%d %s\n", n, screen.Safe(r.Trigger))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
