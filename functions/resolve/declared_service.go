package resolve

import (
	"context"
	"strings"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/runtime/store"
	"muster/wire"
)

// checkDeclared fails if user is a hive or a sled that runs one, and the hive's declaration does
// not make the agent a backend of the service. One compromised host can then not attract the
// traffic of other services. Without Deps.Wanted it allows everything.
func (f *function) checkDeclared(ctx context.Context, user, hive, agent, service string) error {
	if kind, _, _ := strings.Cut(user, "."); f.Wanted == nil || kind != wire.Hive && kind != wire.Sled {
		return nil
	}
	r, err := store.Read(ctx, f.Wanted, hive)
	// A hive keeps running the last valid config while the declared one is invalid, so look back.
	for latest := true; err == nil && !r.Absent(); latest = false {
		declared, settled := "", false
		if d, decodeErr := fleet.DecodeDeclaration(r.Value); decodeErr == nil {
			if latest && f.isOnHold(ctx, hive, agent, d.Rest.Restored()) {
				return nil
			}
			declared, settled = declaredService(d.Agent(agent))
		}
		if declared == service {
			return nil
		}
		if settled {
			break
		}
		r, _, err = store.Before(ctx, f.Wanted, r)
	}
	if err != nil {
		return err
	}
	return wire.Invalid("service", "the declaration of hive %s does not make agent %s a backend of %s", hive, agent, service)
}

// isOnHold reports whether a hive does not apply an agent's entry because that was restored from a
// backup; see [wire.Restored]. The hive then runs a newer one, which the cluster has lost. A hive
// cannot pretend this unnoticed, because its report shows in `muster status`. An older hive holds its
// whole declaration, and reports that as a problem.
func (f *function) isOnHold(ctx context.Context, hive, agent string, mark wire.Restored) bool {
	if mark.ID == "" {
		return false
	}
	stored, err := store.Read(ctx, f.Reported, hive)
	if err != nil {
		return false
	}
	report, err := fleet.DecodeReport(stored.Value)
	return err == nil && (report.Agents[agent].Held && report.Agents[agent].Error != "" || report.Problem != "" && !mark.Accepted)
}

// declaredService returns the service in the config of a, which is nil if the agent is not declared.
// settled is false if a hive would reject the entry or the config, and so keep an earlier one.
func declaredService(a *fleet.Agent) (service string, settled bool) {
	switch {
	case a != nil && a.State == "":
		return "", false
	case a == nil || a.State == wire.Destroyed || agentconfig.Equal(a.Config(), ""):
		return "", true
	}
	parsed, err := agentconfig.Parse(a.Config())
	return parsed.Service.Name, err == nil && parsed.Command != nil
}
