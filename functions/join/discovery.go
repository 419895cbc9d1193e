package join

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-json-experiment/json"
	"golang.org/x/sync/errgroup"

	"muster/functions/join/machine"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// sledDiscovery compares the identities that sleds periodically announce with the stored records of
// their racks. It orders removed sleds to erase their rack state, and records which hives run on
// members. It runs in every replica, because the join worker stops processing a rack once the rack
// has joined, yet a removed sled may reappear at any time.
//
// A healthy rack causes no reads. Its record is read only when a sled's announcement changes, while
// a membership change is being committed, or while a sled that is removed or behind the rack's
// highest known epoch keeps announcing itself.
type sledDiscovery struct {
	f        *function
	incoming chan wire.Revision
	sleds    map[wire.Baseboard]announcement // owned by run, as is racks
	racks    map[string]*trackedRack         // by rack ID
}

// announcement is the latest identity that a sled announced.
type announcement struct {
	wire.Identity

	receivedAt time.Time
}

// rack returns the announced rack ID and committed epoch, or zero values if there are none.
func (a announcement) rack() (id string, epoch uint64) {
	if a.RackID != nil {
		id = *a.RackID
	}
	if a.CommittedEpoch != nil {
		epoch = *a.CommittedEpoch
	}
	return id, epoch
}

// trackedRack is the cached state of a rack whose ID appears in announcements.
type trackedRack struct {
	name        string           // "" until a record with the rack's ID is found
	searchedAt  time.Time        // time of the last search for that record
	epoch       uint64           // highest epoch known to be committed
	expunged    []wire.Baseboard // removed sleds that have not confirmed erasing their state
	unconfirmed []wire.Baseboard // see [function.unconfirmedHives]; each is checked again when it announces itself
	dirty       bool             // the rack must be reconciled in the next pass
}

const (
	reconcileDelay        = 500 * time.Millisecond // batches announcements
	announcementTTL       = 15 * time.Second       // sleds announce themselves every 10 s
	searchInterval        = time.Minute            // between searches for the record of an unknown rack ID
	announcementQueueSize = 1024
)

func newSledDiscovery(f *function) *sledDiscovery {
	d := &sledDiscovery{f: f, sleds: map[wire.Baseboard]announcement{}, racks: map[string]*trackedRack{}}
	if f.racks != nil { // nil if the function is only being described, not served
		d.incoming = make(chan wire.Revision, announcementQueueSize)
		f.adopted = make(chan machine.Rival, announcementQueueSize)
	}
	return d
}

// enqueue passes an announcement to run without blocking. If the queue is full, the announcement is
// dropped; the sled will repeat it.
func (d *sledDiscovery) enqueue(r wire.Revision) {
	select {
	case d.incoming <- r:
	default:
	}
}

// run processes announcements until ctx ends. The timer runs only while work may be pending.
func (d *sledDiscovery) run(ctx context.Context) {
	var next <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-d.incoming:
			if d.observe(r, d.f.Now()); next == nil {
				next = time.After(reconcileDelay)
			}
		case a := <-d.f.adopted:
			if rack := d.racks[a.RackID]; rack != nil {
				rack.name, rack.dirty = a.Name, true
				next = time.After(reconcileDelay)
			}
		case <-next:
			if next = nil; d.reconcile(ctx, d.f.Now()) {
				next = time.After(reconcileDelay)
			}
		}
	}
}

// observe stores a valid announcement. It marks a rack dirty if the sled left the rack, is seen for
// the first time as a committed member, reports a higher epoch, names a different hive, or has a
// hive and its Started flag (the sled has executed the rack's start request) changed.
func (d *sledDiscovery) observe(r wire.Revision, now time.Time) {
	current := announcement{receivedAt: now}
	if json.Unmarshal(r.Value, &current.Identity) != nil || current.Baseboard.Check() != nil || wire.SledKey(current.Baseboard) != r.Key {
		return
	}
	previous := d.sleds[current.Baseboard]
	d.sleds[current.Baseboard] = current
	id, epoch := current.rack()
	if previousID, _ := previous.rack(); previousID != id && d.racks[previousID] != nil {
		d.racks[previousID].dirty = true
	}
	if id == "" {
		return
	}
	rack := d.racks[id]
	if rack == nil {
		rack = &trackedRack{}
		d.racks[id] = rack
	}
	changed := rack.epoch != 0 && epoch > rack.epoch || current.Hive != previous.Hive || current.Hive != "" && current.Started != previous.Started
	rack.dirty = rack.dirty || previous.receivedAt.IsZero() && epoch != 0 || changed || slices.Contains(rack.unconfirmed, current.Baseboard)
	rack.epoch = max(rack.epoch, epoch)
}

// reconcile drops expired announcements, and calls reconcileRack for each rack that is dirty or has
// an expunged sled that still announces itself. It returns true if there was such a rack or if the
// search for rack names failed; another pass must then follow.
func (d *sledDiscovery) reconcile(ctx context.Context, now time.Time) (runAgain bool) {
	maps.DeleteFunc(d.sleds, func(_ wire.Baseboard, a announcement) bool { return now.Sub(a.receivedAt) > announcementTTL })
	sledsByRack := map[string][]wire.Identity{}
	for _, a := range d.sleds {
		if id, epoch := a.rack(); id != "" {
			sledsByRack[id] = append(sledsByRack[id], a.Identity)
			d.racks[id].dirty = d.racks[id].dirty || epoch < d.racks[id].epoch
		}
	}
	d.f.announced.Store(&announced{maps.Clone(d.sleds), sledsByRack})
	maps.DeleteFunc(d.racks, func(id string, _ *trackedRack) bool { return sledsByRack[id] == nil })
	if d.resolveNames(ctx, now) != nil {
		return true
	}
	var all errgroup.Group
	all.SetLimit(parallel.MaxReads)
	for id, rack := range d.racks {
		if rack.name != "" && (rack.dirty || len(d.announcing(rack.expunged)) > 0) {
			runAgain = true
			all.Go(func() error {
				return store.CatchPanic(func() error { return d.reconcileRack(ctx, id, rack, sledsByRack[id]) })
			})
		}
	}
	if err := all.Wait(); err != nil {
		d.f.log.Debug("cannot reconcile sleds with their rack; will retry", "cause", err)
	}
	return runAgain
}

// announcing returns the subset of sleds that have a recent announcement.
func (d *sledDiscovery) announcing(sleds []wire.Baseboard) []wire.Baseboard {
	return slices.DeleteFunc(slices.Clone(sleds), func(b wire.Baseboard) bool { return d.sleds[b].receivedAt.IsZero() })
}

// resolveNames maps rack IDs to names by reading all records. It does so only if a dirty rack has
// no name and was not searched for within searchInterval.
func (d *sledDiscovery) resolveNames(ctx context.Context, now time.Time) error {
	if !slices.ContainsFunc(slices.Collect(maps.Values(d.racks)), func(r *trackedRack) bool {
		return r.dirty && r.name == "" && now.Sub(r.searchedAt) > searchInterval
	}) {
		return nil
	}
	all, err := d.f.readRacks(ctx, "") // "" excludes no rack
	if err != nil {
		return err
	}
	for _, rack := range d.racks {
		rack.searchedAt = now
	}
	for _, r := range all {
		if rack := d.racks[r.RackID]; rack != nil {
			rack.name = r.Name
		}
	}
	return nil
}

// reconcileRack updates the hives in a rack's record and dismisses sleds that are not members.
// sleds holds the announced identities whose rack ID is id.
func (d *sledDiscovery) reconcileRack(ctx context.Context, id string, rack *trackedRack, sleds []wire.Identity) error {
	view, err := d.f.racks.View(ctx, rack.name)
	if err != nil {
		return err
	}
	base := view.Doc
	rack.expunged = nil
	if base.RackID != id { // the rack was reset
		rack.name = ""
		return nil
	}
	d.f.ensureCompletion(rack.name, base) // resume the final step of the join, if a restart interrupted it
	if err := d.recordHives(ctx, rack, base, sleds); err != nil {
		return err
	}
	// During a membership change, the record lists the removed sleds only after the commit. If the
	// commit is in progress, keep the rack dirty, so that the next pass reads the record again.
	rack.dirty = base.Change != nil && base.State == machine.Committing
	// A record that is behind does not know who the members are.
	if base.Unchangeable() != nil || len(d.f.announcedAhead(base)) > 0 {
		return nil
	}
	rack.epoch, rack.expunged = max(rack.epoch, *base.LastCommitted), base.Expunged
	candidates := d.announcing(base.Expunged)
	for _, s := range sleds {
		if !slices.Contains(candidates, s.Baseboard) {
			candidates = append(candidates, s.Baseboard)
		}
	}
	return d.f.dismiss(ctx, rack.name, base, slices.DeleteFunc(candidates, func(b wire.Baseboard) bool { return !base.Stray(b) }))
}

// recordHives updates the hives in a rack's record. A sled whose hive is unconfirmed counts as having none.
func (d *sledDiscovery) recordHives(ctx context.Context, rack *trackedRack, base *machine.Record, sleds []wire.Identity) (err error) {
	if rack.unconfirmed, err = d.f.unconfirmedHives(ctx, base, sleds); err != nil {
		return err
	}
	// A sled that is no member in base was not checked, and may be one by the time of the update.
	sleds = slices.DeleteFunc(slices.Clone(sleds), func(s wire.Identity) bool { return !slices.Contains(base.Members(), s.Baseboard) })
	for i, s := range sleds {
		if slices.Contains(rack.unconfirmed, s.Baseboard) {
			sleds[i].Hive = ""
		}
	}
	if !base.Clone().UpdateHives(sleds) {
		return nil
	}
	return d.f.updateRecord(ctx, rack.name, func(doc *machine.Record) bool { return doc.UpdateHives(sleds) })
}

// dismiss orders the removed sleds to erase their state of the rack, and records which did. base is
// the record on which that decision was based.
func (f *function) dismiss(ctx context.Context, rack string, base *machine.Record, removed []wire.Baseboard) error {
	if len(removed) == 0 {
		return nil
	}
	replies := f.sendAll(ctx, base.ResetRequests(removed))
	for _, a := range replies {
		if a.Err == nil {
			f.log.Info("a removed sled erased its rack state", "rack", rack, "sled", a.From)
		}
	}
	return f.updateRecord(ctx, rack, func(doc *machine.Record) bool { return doc.ApplyResets(base, replies) })
}

// updateRecord applies a change that does not originate from an operator's request, hence the empty
// Origin. change reports whether it modified the record.
func (f *function) updateRecord(ctx context.Context, rack string, change func(*machine.Record) bool) error {
	_, err := f.racks.Update(ctx, rack, store.Origin{}, func(doc *machine.Record, revision uint64) (bool, error) {
		return doc.Update(revision, func() (bool, error) { return change(doc), nil })
	})
	return err
}
