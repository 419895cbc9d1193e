package join

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// maxLineBytes is an upper bound on the encoded size of one list entry.
const maxLineBytes = 420

// listRacks handles join.racks, which returns one page of the list of racks.
func (f *function) listRacks(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	lines, next, err := readPage(ctx, f.Racks, 1, r.Body, func(ctx context.Context, rack string) (wire.RackLine, error) {
		doc, err := f.racks.View(ctx, rack)
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CorruptRecord {
			return wire.RackLine{Rack: rack, Error: wire.CorruptRecord}, nil // a corrupt record must not fail the whole list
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
	racks := wire.Racks{Racks: slices.DeleteFunc(lines, func(l wire.RackLine) bool { return l.Rack == "" }), Next: next}
	if r.Body.After == "" {
		racks.Unrecorded, err = f.findUnrecorded(ctx)
	}
	return racks, err
}

// listSleds handles join.sleds, which returns one page of the list of sleds. The list is built from
// the identities that sleds periodically write to a bucket, keyed by "<part>.<serial>".
func (f *function) listSleds(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	lines, next, err := readPage(ctx, f.Sleds, 2, r.Body, func(ctx context.Context, key string) (wire.SledLine, error) {
		rev, err := store.Read(ctx, f.Sleds, key)
		if err != nil || rev.Absent() {
			return wire.SledLine{}, err
		}
		part, serial, _ := strings.Cut(key, ".")
		line := wire.SledLine{Baseboard: wire.Baseboard{PartNumber: part, SerialNumber: serial}, SeenAt: rev.Time.UTC()}
		var id wire.Identity
		if err := json.Unmarshal(rev.Value, &id); err != nil || id.Baseboard != line.Baseboard {
			line.Error = wire.CorruptRecord // one corrupt identity must not fail the whole list
			return line, nil
		}
		line.RackID, line.State, line.Slot = id.RackID, machine.SledState(id), id.Slot
		return line, nil
	})
	if err != nil {
		return nil, err
	}
	if err := f.fillRackNames(ctx, lines); err != nil {
		return nil, err
	}
	return wire.Sleds{Sleds: slices.DeleteFunc(lines, func(l wire.SledLine) bool { return l.SeenAt.IsZero() }), Next: next}, nil
}

// fillRackNames sets the rack name of each sled that reports both a rack ID and a slot (its
// physical position), because a slot number is unique only within a rack.
func (f *function) fillRackNames(ctx context.Context, lines []wire.SledLine) error {
	hasRackAndSlot := func(l wire.SledLine) bool { return l.RackID != nil && l.Slot != nil }
	if !slices.ContainsFunc(lines, hasRackAndSlot) {
		return nil
	}
	all, err := f.readRacks(ctx, "")
	names := map[string]string{}
	for _, r := range all {
		names[r.RackID] = r.Name
	}
	for i, l := range lines {
		if hasRackAndSlot(l) {
			lines[i].Rack = names[*l.RackID]
		}
	}
	return err
}

// readPage calls readLine concurrently for each key on the requested page of a KV bucket. It
// returns the lines and the cursor of the next page, which is "" after the last page. keyParts is
// the number of dot-separated parts in the bucket's keys. The page is shortened to fit into one
// NATS message. For a deleted key readLine returns the zero line, which the callers drop.
func readPage[L any](ctx context.Context, bucket store.Log, keyParts int, page wire.Page, readLine func(context.Context, string) (L, error)) ([]L, string, error) {
	limit, err := spec.CheckPage(page, keyParts)
	if err != nil {
		return nil, "", err
	}
	keys, err := bucket.Keys(ctx)
	if err != nil {
		return nil, "", err
	}
	keys, next := spec.CutPage(keys, page.After, min(limit, bucket.MaxValue()/maxLineBytes))
	lines, err := parallel.Map(ctx, keys, readLine)
	return lines, next, err
}
