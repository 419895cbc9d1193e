package watch

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/screen"
	"muster/runtime"
	"muster/wire"
)

// hive is the command `muster watch hive`. For each agent of a hive, it prints the desired state
// and the state that the hive reports, whenever either changes.
type hive struct {
	connection.Flags
	causesFlag
	Name string `arg:"" help:"Name of the hive."`
}

// Run prints key=value lines until ctx ends. One line describes the hive itself, and is printed
// again when it changes. It gives the revision of the hive's declaration, whether the hive's report
// is stale, and whether the hive is in sync.
func (c hive) Run(ctx context.Context, std cli.Streams) error {
	if err := validateName("hive", c.Name); err != nil {
		return err
	}
	// With --causes, also print the user and request behind each revision of the declaration.
	std, stop, err := c.startCauses(ctx, c.Flags, std, wire.BucketWanted, c.Name)
	if err != nil {
		return err
	}
	defer stop()
	lastLine := map[string]string{} // by agent name; "" for the hive's own line
	// The callback requests the hive's status, periodically and whenever the report changes. It
	// returns false to be called again, even after an error.
	return pollOnChange(ctx, c.Flags, std, wire.BucketReported, c.Name, func(ctx context.Context, bus *runtime.Bus) (bool, error) {
		var s wire.HiveStatus
		if err := bus.Ask(ctx, wire.Subject(wire.Declare, "status", c.Name), nil, &s); err != nil {
			return false, err
		}
		printIfChanged := func(agent, line string) {
			if lastLine[agent] != line {
				lastLine[agent] = line
				fmt.Fprintln(std.Out, screen.Safe(line))
			}
		}
		printIfChanged("", fmt.Sprintf("%s revision %d stale=%t in_sync=%t", s.Hive, s.Revision, s.Stale, s.InSync))
		for _, name := range slices.Sorted(maps.Keys(s.Agents)) {
			a := s.Agents[name]
			line := fmt.Sprintf("%s %s wanted=%s reported=%s", s.Hive, name, a.Wanted, a.Reported)
			if a.Error != "" {
				line += " error=" + a.Error
			}
			printIfChanged(name, line)
		}
		return false, nil
	})
}
