package join

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"muster/functions/join/machine"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/wire"
)

// logChange logs the main fields that differ between two versions of a rack's record. It logs
// nothing if none differ, and uses warning level if the rack has an error message.
func (f *function) logChange(rack string, before, after *machine.Record) {
	var attrs []any
	addIfChanged := func(name string, from, to any) {
		if from != to {
			attrs = append(attrs, name, to, "old_"+name, from)
		}
	}
	addIfChanged("state", cmp.Or(before.VisibleState(), machine.Uninitialized), cmp.Or(after.VisibleState(), machine.Uninitialized))
	addIfChanged("epoch", before.Epoch, after.Epoch)
	addIfChanged("generation", before.CurrentGeneration(), after.CurrentGeneration())
	addIfChanged("change", before.ChangeInProgress(), after.ChangeInProgress())
	addIfChanged("written_generation", before.Written, after.Written)
	addIfChanged("sealed", before.Sealed, after.Sealed)
	addIfChanged("resetting", before.Resetting, after.Resetting)
	// Log the outcome of a membership or network change that has just ended.
	if c := after.LastChange; c != nil && (before.LastChange == nil || !before.LastChange.Time.Equal(c.Time)) {
		attrs = append(attrs, "outcome", c.Outcome)
	}
	if len(attrs) == 0 {
		return
	}
	level := slog.LevelInfo
	if after.Message != "" {
		level, attrs = slog.LevelWarn, append(attrs, "message", after.Message)
	}
	f.log.Log(context.Background(), level, "changed", append([]any{"rack", rack, "id", after.ID}, attrs...)...)
}

// stateUnreadable is reported as the state of a rack whose record cannot be decoded.
const stateUnreadable = "unreadable"

// racksByState returns the Prometheus gauge that counts racks by state.
func (f *function) racksByState() spec.Gauge {
	g := spec.Gauge{
		Name: "muster_racks", Help: "Number of racks, by state.", Label: "state", Values: []string{stateUnreadable}, Count: f.countByState,
	}
	for _, s := range machine.States {
		g.Values = append(g.Values, string(s))
	}
	return g
}

// countByState reads every rack's record and returns the number of racks in each state.
func (f *function) countByState(ctx context.Context) (map[string]int, error) {
	keys, err := f.Racks.Keys(ctx)
	if err != nil {
		return nil, err
	}
	states, err := parallel.Map(ctx, keys, func(ctx context.Context, rack string) (string, error) {
		doc, err := f.racks.View(ctx, rack)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
			return stateUnreadable, nil
		}
		if err != nil {
			return "", err
		}
		return string(doc.Doc.VisibleState()), nil // "" if the rack was deleted after the keys were listed
	})
	if err != nil {
		return nil, err
	}
	n := map[string]int{}
	for _, state := range states {
		n[state]++
	}
	return n, nil
}
