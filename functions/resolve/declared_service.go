package resolve

import (
	"context"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/runtime/store"
	"muster/wire"
)

// restoreGrace is how long after a restore a held agent may stay a backend of a service that the
// declaration no longer gives it.
const restoreGrace = 24 * time.Hour

// checkDeclared fails if user is a hive or a sled that runs one, and the hive's declaration does
// not make the agent a backend of the service. One compromised host can then not attract the
// traffic of other services. Without Deps.Wanted it allows everything. held is true if only the
// exception for held agents allows the service; see [function.heldService].
func (f *function) checkDeclared(ctx context.Context, user, hive, agent, service string) (held bool, _ error) {
	if kind, _, _ := strings.Cut(user, "."); f.Wanted == nil || kind != wire.Hive && kind != wire.Sled {
		return false, nil
	}
	latest, err := store.Read(ctx, f.Wanted, hive)
	// A hive keeps running the last valid config while the declared one is invalid, so look back.
	for r := latest; err == nil && !r.Absent(); r, _, err = store.Before(ctx, f.Wanted, r) {
		declared, settled := serviceIn(r, agent)
		if declared == service {
			return false, nil
		}
		if settled {
			break
		}
	}
	if err != nil {
		return false, err
	}
	if before, err := f.heldService(ctx, latest, agent); err != nil || before == service {
		return err == nil, err
	}
	return false, wire.Invalid("service", "the declaration of hive %s does not make agent %s a backend of %s; if a restore has lost that, declare the agent or apply its app again",
		hive, agent, service)
}

// heldService returns the last service that a restored backup shows for an agent, if the agent is on
// hold and restoreGrace has not passed. Otherwise it returns "". r is the hive's latest declaration.
// A hive can pretend a hold, so the service and the time come from the declaration's history.
func (f *function) heldService(ctx context.Context, r store.Revision, agent string) (service string, err error) {
	var mark wire.Restored
	if d, err := fleet.DecodeDeclaration(r.Value); err == nil {
		mark = d.Rest.Restored()
	}
	if !f.isOnHold(ctx, r.Key, agent, mark) {
		return "", nil
	}
	for ; err == nil && !r.Absent(); r, _, err = store.Before(ctx, f.Wanted, r) {
		if r.Revision > mark.Revision { // the oldest of these revisions is the restore itself
			if time.Since(r.Time) > restoreGrace {
				break
			}
		} else if service, _ := serviceIn(r, agent); service != "" {
			return service, nil
		}
	}
	return "", err
}

// isOnHold reports whether a hive does not apply an agent's entry because that was restored from a
// backup; see [wire.Restored]. The hive then runs a newer one, which the cluster has lost. An
// older hive holds its whole declaration, and reports that as a problem.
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

// serviceIn returns the service that a revision of a declaration gives an agent. settled is false if
// a hive would reject the declaration, the entry or the config, and so keep an earlier one.
func serviceIn(r store.Revision, agent string) (service string, settled bool) {
	d, err := fleet.DecodeDeclaration(r.Value)
	if err != nil {
		return "", false
	}
	a := d.Agent(agent)
	switch {
	case a != nil && a.State == "":
		return "", false
	case a == nil || a.State == wire.Destroyed || agentconfig.Equal(a.Config(), ""):
		return "", true
	}
	parsed, err := agentconfig.Parse(a.Config())
	return parsed.Service.Name, err == nil && parsed.Command != nil
}
