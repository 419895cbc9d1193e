package apply

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/wire"
)

// respectDrains changes each request that would start an agent on a drained hive, so that the agent is
// offline with its new config. Apps need no such help.
func respectDrains(ctx context.Context, client *caller.Client, warnings io.Writer, fleet manifest.Fleet) error {
	starts := func(a *wire.Agent) bool { return a.State == wire.Up || a.State == wire.Paused }
	hives := slices.DeleteFunc(slices.Collect(maps.Keys(fleet)), func(hive string) bool {
		return !slices.ContainsFunc(slices.Collect(maps.Values(fleet[hive].Body.Agents)), starts)
	})
	if len(hives) == 0 {
		return nil
	}
	search := client.Fork()
	defer search.Close()
	found, err := search.SearchHives(ctx, searchFor(hives))
	if _, isAbsent := errors.AsType[caller.NoRespondersError](err); isAbsent || search.Denied.Err() != nil || err != nil && search.ErrorBody(err).Details["reason"] == wire.PermissionDenied {
		return nil // the replicas or their NATS users predate drains
	} else if err != nil {
		return cmdio.ExitWithCauses(max(cmdio.ExitCodeOf(err), cli.Refused), cmdio.NothingChanged, err)
	}
	for _, h := range found {
		if !h.Drained || fleet[h.Hive] == nil {
			continue
		}
		var held []string
		for _, name := range slices.Sorted(maps.Keys(fleet[h.Hive].Body.Agents)) {
			if agent := fleet[h.Hive].Body.Agents[name]; starts(agent) {
				agent.State, held = wire.Offline, append(held, name)
			}
		}
		if held != nil {
			fmt.Fprintf(warnings, "muster: warning: hive %s is drained, so this keeps %s offline; to end that, run muster hive drain %[1]s --undo, and apply again\n", h.Hive, cmdio.AbbreviateList(held))
		}
	}
	return nil
}
