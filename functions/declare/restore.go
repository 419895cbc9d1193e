package declare

import (
	"context"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"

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
		mark.Accepted = true
		return store.Decision{Changed: true}, d.setRestored(mark, at.Revision)
	})
	if err != nil {
		return nil, err
	}
	return f.buildReply(hive, result, ""), nil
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
