package apply

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"muster/cmd/muster/call/manifest"
	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/caller"
	"muster/cmd/muster/internal/cmdio"
	"muster/cmd/muster/internal/precheck"
	"muster/internal/agentconfig"
	"muster/wire"
)

// checkServices fails if a variable names a service that does not exist, and that neither these files
// nor a stored app will register. That is probably a typo, and the agent would wait for ever.
func checkServices(ctx context.Context, client *caller.Client, set manifest.Set, hooks hookHives) error {
	places, registered := map[string]string{}, map[string]bool{}
	for _, c := range set.Configs() {
		spec, _ := agentconfig.Parse(*c.Value)                    // other checks report the error
		if !slices.Contains(spec.Services(), spec.Service.Name) { // an agent that waits for its own service never registers it
			registered[spec.Service.Name] = true
		}
		for _, variable := range slices.Sorted(maps.Keys(spec.EnvServices)) {
			if name := spec.EnvServices[variable].Name; places[name] == "" && !hooks.has(ctx, c.Hive) {
				places[name] = c.Place("env." + variable)
			}
		}
	}
	var unknown []string
	for _, name := range slices.Sorted(maps.Keys(places)) {
		if !registered[name] && caller.HasCode(client.Request(ctx, wire.Subject(wire.Resolve, "lookup", name), nil, &wire.Answer{}), wire.ServiceNotFound) {
			unknown = append(unknown, name)
		}
	}
	if unknown == nil {
		return nil
	}
	apps, err := precheck.ReadApps(ctx, client)
	if err != nil {
		return cmdio.ExitWithCauses(cmdio.ExitCodeOf(err), cmdio.NothingChanged, err)
	}
	var missing []error
	for _, name := range unknown {
		if !slices.ContainsFunc(apps, func(a wire.AppStatus) bool { return len(a.Versions) > 0 && serviceOf(a.Versions[0].Config) == name }) {
			missing = append(missing, fmt.Errorf("%s: the service %s does not exist, and no other app registers it; muster resolve services lists those that do", places[name], name))
		}
	}
	if missing != nil {
		return cmdio.ExitWithCauses(cli.Refused, cmdio.NothingChanged, missing...)
	}
	return nil
}
