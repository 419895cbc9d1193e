package resolve

import (
	"context"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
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
	if err == nil && f.isOnHold(ctx, hive, agent, r.Value) {
		return nil
	}
	// A hive keeps running the last valid config while the declared one is invalid, so look back.
	for err == nil && !r.Absent() {
		declared, settled := declaredService(r.Value, agent)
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
func (f *function) isOnHold(ctx context.Context, hive, agent string, declaration []byte) bool {
	var record struct {
		Restored wire.Restored `json:"restored"`
	}
	if json.Unmarshal(declaration, &record) != nil || record.Restored.ID == "" {
		return false
	}
	var report wire.Report
	stored, err := store.Read(ctx, f.Reported, hive)
	if err != nil || json.Unmarshal(stored.Value, &report) != nil {
		return false
	}
	return report.Agents[agent].Held && report.Agents[agent].Error != "" || report.Problem != "" && !record.Restored.Accepted
}

// declaredService returns the service in an agent's config. settled is false if a hive would reject
// the record or the config, and so keep an earlier one.
func declaredService(declaration []byte, agent string) (service string, settled bool) {
	var record struct {
		Agents map[string]jsontext.Value `json:"agents"`
	}
	if json.Unmarshal(declaration, &record) != nil {
		return "", false
	}
	entry, isDeclared := record.Agents[agent]
	if !isDeclared {
		return "", true
	}
	var a wire.Agent
	if json.Unmarshal(entry, &a) != nil {
		return "", false
	}
	if a.State == wire.Destroyed || agentconfig.Equal(a.Config, "") {
		return "", true
	}
	spec, err := agentconfig.Parse(a.Config)
	return spec.Service.Name, err == nil && spec.Command != nil
}
