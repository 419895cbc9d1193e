package watch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/runtime"
	"muster/wire"
)

type hive struct {
	connection.Flags
	causes
	Name string `arg:"" help:"Name of the hive."`
}

func (c hive) Run(ctx context.Context, std cli.Streams) error {
	if !wire.ValidName(c.Name) {
		return cli.Exit(cli.Usage, errors.New("the hive's name must match "+wire.NamePattern))
	}
	std, stop, err := c.beside(ctx, c.Flags, std, wire.BucketWanted, c.Name)
	if err != nil {
		return err
	}
	defer stop()
	last := map[string]string{}
	return follow(ctx, c.Flags, std, wire.BucketReported, c.Name, func(ctx context.Context, bus *runtime.Bus) (bool, error) {
		var s wire.HiveStatus
		if err := bus.Ask(ctx, wire.Subject(wire.Declare, "status", c.Name), nil, &s); err != nil {
			return false, err
		}
		say := func(what, line string) {
			if last[what] != line {
				last[what] = line
				fmt.Fprintln(std.Out, screen.Safe(line))
			}
		}
		say("", fmt.Sprintf("%s revision %d stale=%t in_sync=%t", s.Hive, s.Revision, s.Stale, s.InSync))
		for _, name := range slices.Sorted(maps.Keys(s.Agents)) {
			a := s.Agents[name]
			line := fmt.Sprintf("%s %s wanted=%s reported=%s", s.Hive, name, a.Wanted, a.Reported)
			if a.Error != "" {
				line += " error=" + a.Error
			}
			say(name, line)
		}
		return false, nil
	})
}
