package references

import (
	"context"

	"muster/internal/fleet"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// ScanForCollection is like [Holders.Scan], but adds what hives still run although it is no longer
// declared: a hive keeps its last config while it is cut off, or cannot accept the new one. Undoing
// the change must then find that config's files and secrets.
//
// A report has only the config's hash, so the config must still be in the declaration's history.
func (h Holders) ScanForCollection(ctx context.Context) (InUse, error) {
	used, err := h.Scan(ctx)
	if err != nil {
		return nil, err
	}
	running := map[string]reportedConfigs{} // by hive
	err = index.New(h.Reports, func(r wire.Revision) { running[r.Key] = configsOf(r) }).Sync(ctx)
	if IsDenied(err) { // the NATS user is from an earlier release
		return used, nil
	} else if err != nil {
		return nil, err
	}
	if err := index.New(h.Declarations, func(r wire.Revision) { running[r.Key].find(r, used) }).Sync(ctx); err != nil {
		return nil, err
	}
	if err := h.searchHistories(ctx, running, used); err != nil {
		return nil, err
	}
	return used, nil
}

// searchHistories adds to used the configs that each hive may be running.
func (h Holders) searchHistories(ctx context.Context, running map[string]reportedConfigs, used InUse) error {
	for hive, configs := range running {
		if len(configs) == 0 {
			continue
		}
		r, err := store.Read(ctx, h.Declarations, hive)
		for retained := true; err == nil && retained && r.Revision != 0 && !configs.find(r, used); {
			r, retained, err = store.Before(ctx, h.Declarations, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// reportedConfigs maps the agents of one hive to the hashes of their configs. If the hive may be running
// any config in its history, it maps [Everything] to the reason.
type reportedConfigs map[string]string

func configsOf(r wire.Revision) reportedConfigs {
	if r.Absent() || !wire.ValidName(r.Key) {
		return nil
	}
	report, err := fleet.DecodeReport(r.Value)
	if err != nil { // one hive must not be able to stop collection
		return reportedConfigs{Everything: "whose report is unreadable"}
	}
	configs := reportedConfigs{}
	for name, a := range report.Agents {
		if a.State != wire.Destroyed && a.ConfigHash != "" {
			configs[name] = a.ConfigHash
		}
	}
	return configs
}

// find moves the configs that a revision of the hive's declaration has to used. It reports whether
// none is left.
func (c reportedConfigs) find(r wire.Revision, used InUse) (done bool) {
	agents, _ := agentsOf(r) // an unreadable revision was not applied
	reason, isUnknown := c[Everything]
	for _, a := range agents {
		if hash, ok := c[a.Name]; ok && a.Config().Hash() == hash {
			used.addAgent(r.Key, a.Name, a.Config(), "which still runs it")
			delete(c, a.Name)
		} else if isUnknown {
			used.addAgent(r.Key, a.Name, a.Config(), reason)
		}
	}
	return len(c) == 0
}
