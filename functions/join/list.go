package join

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"golang.org/x/sync/errgroup"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// readers is how many records a list reads at once; lineSize the most that a line takes in a reply, in bytes.
const (
	readers  = 32
	lineSize = 420
)

func (f *function) list(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	lines, next, err := lines(ctx, f.Racks, 1, r.Body, func(ctx context.Context, rack string) (wire.RackLine, error) {
		doc, err := f.racks.View(ctx, rack)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
			return wire.RackLine{Rack: rack, Error: wire.CorruptRecord}, nil // one bad record does not hide the others
		}
		if err != nil || !doc.Doc.Exists() {
			return wire.RackLine{}, err
		}
		o := machine.Operation(doc.Doc)
		return wire.RackLine{Rack: rack, Status: o.Status, ID: o.ID}, nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Racks{Racks: slices.DeleteFunc(lines, func(l wire.RackLine) bool { return l.Rack == "" }), Next: next}, nil
}

func (f *function) sleds(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	lines, next, err := lines(ctx, f.Sleds, 2, r.Body, func(ctx context.Context, key string) (wire.SledLine, error) {
		rev, err := store.Read(ctx, f.Sleds, key)
		if err != nil || rev.Absent() {
			return wire.SledLine{}, err
		}
		part, serial, _ := strings.Cut(key, ".")
		line := wire.SledLine{Baseboard: wire.Baseboard{PartNumber: part, SerialNumber: serial}, SeenAt: rev.Time.UTC()}
		var id wire.Identity
		if err := json.Unmarshal(rev.Value, &id); err != nil || id.Baseboard != line.Baseboard {
			line.Error = wire.CorruptRecord // one bad announcement does not hide the others
			return line, nil
		}
		line.RackID, line.State, line.Slot = id.RackID, machine.SledState(id), id.Slot
		return line, nil
	})
	if err != nil {
		return nil, err
	}
	if err := f.nameRacks(ctx, lines); err != nil {
		return nil, err
	}
	return wire.Sleds{Sleds: slices.DeleteFunc(lines, func(l wire.SledLine) bool { return l.SeenAt.IsZero() }), Next: next}, nil
}

// nameRacks adds whose slot it is that a sled sits in.
func (f *function) nameRacks(ctx context.Context, lines []wire.SledLine) error {
	seated := func(l wire.SledLine) bool { return l.RackID != nil && l.Slot != nil }
	if !slices.ContainsFunc(lines, seated) {
		return nil
	}
	all, err := f.rivals(ctx, "")
	names := map[string]string{}
	for _, r := range all {
		names[r.RackID] = r.Name
	}
	for i, l := range lines {
		if seated(l) {
			lines[i].Rack = names[*l.RackID]
		}
	}
	return err
}

// lines makes a page of what is stored in a bucket, a line a key.
func lines[L any](ctx context.Context, log store.Log, names int, page wire.Page, line func(context.Context, string) (L, error)) ([]L, string, error) {
	limit, err := spec.CheckPage(page, names)
	if err != nil {
		return nil, "", err
	}
	keys, err := log.Keys(ctx)
	if err != nil {
		return nil, "", err
	}
	keys, next := spec.CutPage(keys, page.After, min(limit, log.MaxValue()/lineSize))
	out := make([]L, len(keys))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(readers)
	for i, key := range keys {
		g.Go(func() (err error) {
			out[i], err = line(ctx, key)
			return err
		})
	}
	return out, next, g.Wait()
}
