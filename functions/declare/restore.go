package declare

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/internal/references"
	"muster/internal/agentconfig"
	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file maintains the [wire.Restored] mark, which keeps a hive from applying a declaration that
// was restored from a backup.

// markRestored marks every declaration with the given restore id. It skips unreadable ones, which
// no hive applies.
func (f *function) markRestored(ctx context.Context, id string) error {
	hives, err := f.declarations.Keys(ctx)
	if err != nil {
		return err
	}
	return parallel.ForEach(len(hives), parallel.MaxReads, func(i int) error {
		_, err := f.declarations.UpdateAlone(ctx, hives[i], store.Origin{By: "restore"}, func(d *document, at store.Position) (store.Decision, error) {
			if at.Revision == 0 || d.unknownFields.Restored().ID == id {
				return store.Decision{}, nil
			}
			return store.Decision{Changed: true}, d.setRestored(wire.Restored{ID: id, Revision: at.Revision}, at.Revision)
		})
		if err != nil && wire.AsError(err).Code != wire.CorruptRecord {
			return fmt.Errorf("mark the declaration of hive %s as restored: %w", hives[i], err)
		}
		return nil
	})
}

// accept implements the accept op, which lets a hive apply its restored declaration.
func (f *function) accept(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	hive := r.IDs[0]
	result, err := f.declarations.UpdateAlone(ctx, hive, r.Origin, func(d *document, at store.Position) (store.Decision, error) {
		if at.Revision == 0 {
			return store.Decision{}, hiveNotDeclared(hive)
		}
		mark := d.unknownFields.Restored()
		if mark.ID == "" || mark.Accepted {
			return store.Decision{}, nil
		}
		if err := f.checkLimits(ctx, hive, d); err != nil {
			return store.Decision{}, err
		}
		mark.Accepted = true
		return store.Decision{Changed: true}, d.setRestored(mark, at.Revision)
	})
	if err != nil {
		return nil, err
	}
	return f.buildReply(hive, result, ""), nil
}

// checkLimits fails if accepting d could start an app beyond its max_hives. The app may have moved to
// another hive since the backup.
func (f *function) checkLimits(ctx context.Context, hive string, d *document) error {
	var limited []string
	for _, a := range d.agents {
		if _, isApps := agentconfig.StampOf(wire.Config(a.config)); !isApps || a.state != wire.Up || f.appBucket == nil {
			continue
		}
		stored, err := store.Read(ctx, f.appBucket, a.name)
		if err != nil && !references.IsDenied(err) {
			return err
		} else if app, err := fleet.DecodeApp(stored.Value); err == nil && app.MaxHives > 0 && (app.Paused || len(app.Slots) > app.MaxHives) {
			limited = append(limited, a.name)
		}
	}
	if limited == nil {
		return nil
	}
	report, _, err := f.readReport(ctx, hive)
	for _, name := range limited {
		if err == nil && (report == nil || report.Agents[name].State == "" || report.Agents[name].Held && report.Agents[name].State != wire.Up) {
			return wire.Errorf(wire.AppState, "this would start app %s, which has max_hives and may have moved since the backup; "+
				"give its labels only to the hive with its data, apply its files, and see muster app status %[1]s", name)
		}
	}
	return err
}

func isRestoredField(f fleet.Field) bool { return f.Name == fleet.RestoredField }

// setRestored replaces the mark of d, which is stored at revision.
func (d *document) setRestored(mark wire.Restored, revision uint64) error {
	raw, err := json.Marshal(mark)
	if err != nil {
		return err
	}
	d.dropForeignReplaces(revision) // as every write does
	field := fleet.Field{Name: fleet.RestoredField, RawName: appendName(nil, fleet.RestoredField), Raw: raw}
	// Clones of a document share unknownFields.
	d.unknownFields = append(slices.DeleteFunc(slices.Clone(d.unknownFields), isRestoredField), field)
	d.agentsJSON, d.replyJSON = nil, nil
	return nil
}
